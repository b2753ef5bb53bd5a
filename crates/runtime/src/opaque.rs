//! A shared pointer that saves compile time.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// An `Arc<T>` that is `Send` and `Sync` by its own type, so that the compiler does not look inside `T`.
///
/// rustc cannot cache these two traits for types such as openraft's `Raft` and tonic's `Channel`, nor for anything that
/// contains one. It proves them again for every future that refers to such a value, at a millisecond or more each time.
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Wraps a value.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

/// Declares `struct Name(Opaque<Fields>)`, which dereferences to its fields and is built with `Fields { … }.into()`.
///
/// Use it for a type that many futures refer to. No field that is added later can then slow down their compilation.
#[macro_export]
macro_rules! opaque {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident($fields:ty);) => {
        $(#[$attribute])*
        $visibility struct $name($crate::Opaque<$fields>);

        impl ::std::ops::Deref for $name {
            type Target = $fields;

            fn deref(&self) -> &$fields {
                &self.0
            }
        }

        impl From<$fields> for $name {
            fn from(fields: $fields) -> Self {
                Self($crate::Opaque::new(fields))
            }
        }
    };
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
