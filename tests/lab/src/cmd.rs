//! One module per command: its arguments, and `run`, which gives the answer.

pub(crate) mod bench;
pub(crate) mod soak;
