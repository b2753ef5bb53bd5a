//! The partitions to which rows are written: the default one, and one that is created and dropped again and again.

use std::sync::{Mutex, PoisonError};

/// Partitions of the main collection.
#[derive(Debug)]
pub struct Partitions {
    default: i64,
    passing: Mutex<Option<i64>>,
}

/// The name of the temporary partition.
pub const PASSING: &str = "passing";

impl Partitions {
    /// Only the default one.
    pub fn new(default: i64) -> Self {
        Self {
            default,
            passing: Mutex::new(None),
        }
    }

    /// The default one.
    pub fn default_id(&self) -> i64 {
        self.default
    }

    /// The temporary one, while it exists.
    pub fn passing(&self) -> Option<i64> {
        *self.passing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the temporary one was created or dropped.
    pub fn set_passing(&self, id: Option<i64>) {
        *self.passing.lock().unwrap_or_else(PoisonError::into_inner) = id;
    }
}
