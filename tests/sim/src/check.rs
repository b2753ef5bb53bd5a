//! Checkers of segments, rows, objects and lineage. Responses to clients are checked by `quorate_jepsen::check`.

pub(super) mod deleted;
pub mod lineage;
pub mod rows;
pub mod view;

#[cfg(test)]
mod tests;
