//! Does nothing: `Cargo.toml` says what this package is for.

fn main() {}
