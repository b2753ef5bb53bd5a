//! The real binary, as scripts and people use it.

#![allow(clippy::unwrap_used)]

mod commands;
mod contact;
mod dev;
mod files;
mod health;
