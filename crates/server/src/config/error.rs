//! Errors in the settings, and where a setting came from.

use std::fmt;
use std::path::PathBuf;

/// An invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file can't be read.
    #[error("cannot read configuration file {path}: {problem}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        problem: String,
    },
    /// The file is not YAML.
    #[error("configuration file {path} is not valid YAML: {problem}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The position and cause of the syntax error.
        problem: String,
    },
    /// No such key.
    #[error("{origin}: unknown key {key}{}", hint(.nearest))]
    UnknownKey {
        /// Where it was set.
        origin: Origin,
        /// The key.
        key: String,
        /// The known key with the most similar name.
        nearest: Option<&'static str>,
    },
    /// A Milvus key that was set on the command line, but has no effect in Quorate.
    #[error(
        "{origin}: {key} is a Milvus setting that has no effect in Quorate ({meaning}); remove it"
    )]
    NotOurs {
        /// Where it was set.
        origin: Origin,
        /// The key.
        key: String,
        /// What the key does in Milvus.
        meaning: &'static str,
    },
    /// A value that cannot be parsed.
    #[error("{origin}: {key}: {problem}")]
    BadValue {
        /// Where it was set.
        origin: Origin,
        /// The key.
        key: String,
        /// What is wrong.
        problem: String,
    },
    /// A value that is too small or too large. The replica ignores it and starts anyway.
    #[error("{origin}: {key}: {problem}")]
    OutOfRange {
        /// Where it was set.
        origin: Origin,
        /// The key.
        key: String,
        /// A description of the allowed range.
        problem: String,
    },
    /// Settings that contradict each other.
    #[error("configuration: {0}")]
    Inconsistent(String),
}

fn hint(nearest: &Option<&'static str>) -> String {
    match nearest {
        Some(nearest) => format!("; did you mean {nearest}?"),
        None => "; quorate config show lists all keys".to_owned(),
    }
}

/// Where the value of a setting comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The default value.
    Default,
    /// In the file, at this line.
    File(PathBuf, u64),
    /// In this variable.
    Variable(String),
    /// On the command line, with this flag.
    Flag(&'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(flag) => f.write_str(flag),
        }
    }
}

impl ConfigError {
    /// Whether a replica starts despite this error. An earlier release may have accepted the value, and an upgrade must
    /// not stop a cluster.
    pub fn is_tolerated(&self) -> bool {
        matches!(self, Self::OutOfRange { .. })
    }

    pub(super) fn into_tolerated(self) -> Self {
        match self {
            Self::BadValue {
                origin,
                key,
                problem,
            } => Self::OutOfRange {
                origin,
                key,
                problem,
            },
            other => other,
        }
    }
}
