//! Loads settings from their sources, with errors that name the source and the key.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use quorate_objects::open::without_login;

use super::Config;
use super::error::{ConfigError, Origin};
use super::file_kind::FileKind;
use super::keys::{KEYS, Key, milvus_keys};
use super::milvus;
use super::parse::ValueError;
use super::variables::{self, Variable, variable};
use super::yaml::{self, Entry};

/// Maximum number of names in one warning; `quorate config check` lists all.
const NAMED_MAX: usize = 8;
/// Minimum similarity of a suggested name.
const SIMILARITY_MIN: f64 = 0.6;

/// A setting given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The flag it was given with.
    pub flag: &'static str,
    /// The key.
    pub key: String,
    /// Its value.
    pub value: String,
}

/// A setting with its value formatted for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Full name of the key.
    pub key: &'static str,
    /// The value, with secrets redacted.
    pub value: String,
    /// Where it was set.
    pub origin: Origin,
    /// Whether a change takes effect only after a restart.
    pub needs_restart: bool,
}

/// A key, section or variable that was set but is ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unused {
    /// The key, section or variable.
    pub name: String,
    /// Where it was set.
    pub origin: Origin,
    /// Why it is ignored, and what was probably intended.
    pub reason: String,
}

/// A configuration, and the problems found while reading it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Loaded {
    /// The settings.
    pub config: Config,
    /// Ignored keys, sections and variables.
    pub unused: Vec<Unused>,
    /// Errors that do not keep a replica from starting.
    pub tolerated: Vec<ConfigError>,
    /// Warnings about Milvus settings in the file that do not work with Quorate as the DataCoord.
    pub conflicts: Vec<String>,
    /// Which program the file was written for.
    pub file_kind: FileKind,
    pub(super) given: BTreeMap<&'static str, (String, Origin)>,
}

/// Reads the settings of a replica. `variables` are the process's environment.
///
/// # Errors
/// The first error that prevents the replica from starting.
pub fn load<V: Into<OsString>>(
    file: Option<&Path>,
    variables: impl IntoIterator<Item = (V, V)>,
    overrides: &[Override],
) -> Result<Loaded, ConfigError> {
    let (mut loaded, problems) = read(file, variables, overrides);
    let (tolerated, problems): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(ConfigError::is_tolerated);
    loaded.tolerated = tolerated;
    match (
        problems.into_iter().next(),
        loaded.config.missing_directory(),
    ) {
        (Some(problem), _) => Err(problem),
        (None, Some(problem)) => {
            let mismatch = file.and_then(|file| loaded.file_kind.mismatch(file));
            Err(ConfigError::Inconsistent(
                mismatch.unwrap_or_else(|| problem.to_owned()),
            ))
        }
        (None, None) => Ok(loaded),
    }
}

/// Reads the settings and returns all errors. It does not check for [missing prerequisites](crate::missing).
pub fn read<V: Into<OsString>>(
    file: Option<&Path>,
    variables: impl IntoIterator<Item = (V, V)>,
    overrides: &[Override],
) -> (Loaded, Vec<ConfigError>) {
    let mut loaded = Loaded::default();
    let mut problems = file.map_or_else(Vec::new, |path| loaded.read_file(path));
    for (name, value) in variables {
        let (name, value) = (name.into(), value.into());
        problems.extend(loaded.read_variable(&name, &value).err());
    }
    for Override { flag, key, value } in overrides {
        problems.extend(loaded.read_key(Origin::Flag(flag), key, value).err());
    }
    loaded.apply_milvus_defaults();
    loaded.config.apply_certs_dir();
    loaded.config.choose_client_address();
    loaded.config.object_store.virtual_host = loaded.config.milvus.bucket.has_virtual_host();
    let timeouts = ["quorate.raft.electionMin", "quorate.raft.electionMax"];
    loaded.config.raft.follows_round_trip =
        !timeouts.iter().any(|key| loaded.given.contains_key(key));
    if problems.iter().all(ConfigError::is_tolerated) {
        problems.extend(loaded.config.validate().err());
    }
    (loaded, problems)
}

/// The most similar known name, if it is similar enough.
pub(super) fn nearest<T>(name: &str, known: impl Iterator<Item = (String, T)>) -> Option<T> {
    let name = name.to_lowercase();
    known
        .map(|(known, what)| {
            (
                strsim::normalized_levenshtein(&known.to_lowercase(), &name),
                what,
            )
        })
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, what)| what)
}

/// Describes what a key does in Milvus, if it is a Milvus key that Quorate does not use.
fn in_milvus(name: &str) -> Option<&'static str> {
    milvus_keys().find_map(|(known, meaning)| (known == name).then_some(meaning))
}

impl Loaded {
    /// Every setting with its value, in the order of the documentation.
    pub fn settings(&self) -> impl Iterator<Item = Setting> {
        KEYS.iter().map(|key| {
            let (value, origin) = match self.given.get(key.name) {
                Some((text, origin)) => (redacted(key, text), origin.clone()),
                None => (
                    self.milvus_default(key)
                        .map_or_else(|| key.default_text(), str::to_owned),
                    Origin::Default,
                ),
            };
            Setting {
                key: key.name,
                value,
                origin,
                needs_restart: key.needs_restart(),
            }
        })
    }

    /// The Milvus-mode default of `key`, if that mode is enabled and the field is not set explicitly.
    fn milvus_default(&self, key: &Key) -> Option<&'static str> {
        let value = milvus::default_of(key.name)?;
        let mut changed = self.config.clone();
        key.read(&mut changed, value).ok()?;
        // Two keys may set the same field.
        let mut given = KEYS
            .iter()
            .filter(|other| self.given.contains_key(other.name));
        let is_free = given.all(|other| other.is_same(&self.config, &changed));
        (is_free && self.config.milvus.mode().is_milvus()).then_some(value)
    }

    fn apply_milvus_defaults(&mut self) {
        for key in KEYS.iter() {
            if let Some(value) = self.milvus_default(key) {
                // `milvus_default` has already parsed this value successfully.
                let _ = key.read(&mut self.config, value);
            }
        }
    }

    /// Warnings about settings that are valid but do not work in every cluster.
    pub fn risky_settings(&self) -> Vec<String> {
        [self.config.risky_settings(), self.conflicts.clone()].concat()
    }

    /// The text that `key` was set to, or `None` if it has its default.
    pub(super) fn text_of(&self, key: &Key) -> Option<&str> {
        let given = self.given.get(key.name);
        given.map(|(text, _)| text.as_str())
    }

    /// The value used instead of an out-of-range one: the value from another source, or the default.
    fn instead_of(&self, problem: &ConfigError) -> &str {
        let given = match problem {
            ConfigError::OutOfRange { key, .. } => self.given.get(key.as_str()),
            _ => None,
        };
        given.map_or("the default", |(text, _)| text.as_str())
    }

    /// Warnings to log: tolerated errors, risky settings, and a single line for all ignored settings.
    pub fn warnings(&self) -> Vec<String> {
        let wrong = self.tolerated.iter();
        let mut warnings: Vec<String> = wrong
            .map(|problem| {
                let instead = self.instead_of(problem);
                format!("{problem}; using {instead} until this is fixed")
            })
            .collect();
        warnings.extend(self.risky_settings());
        // List variables first: they are more likely to be typos than the unused keys of a `milvus.yaml`.
        let is_variable = |unused: &&Unused| matches!(unused.origin, Origin::Variable(_));
        let variables = self.unused.iter().filter(is_variable);
        let others = self.unused.iter().filter(|unused| !is_variable(unused));
        let mut named: Vec<String> = variables
            .chain(others)
            .take(NAMED_MAX)
            .map(|unused| format!("{} ({})", unused.name, unused.reason))
            .collect();
        if self.unused.len() > NAMED_MAX {
            let more = self.unused.len() - NAMED_MAX;
            named.push(format!("and {more} more, which quorate config check lists"));
        }
        if !named.is_empty() {
            warnings.push(format!("ignored settings: {}", named.join(", ")));
        }
        warnings
    }

    fn set(&mut self, origin: Origin, key: &'static Key, value: &str) -> Result<(), ConfigError> {
        let wrong = match key.read(&mut self.config, value) {
            Ok(()) => {
                self.given
                    .insert(key.name, (value.trim().to_owned(), origin));
                return Ok(());
            }
            Err(wrong) => wrong,
        };
        let key = key.name.to_owned();
        Err(match wrong {
            ValueError::Unreadable(problem) => ConfigError::BadValue {
                origin,
                key,
                problem,
            },
            ValueError::OutOfRange(problem) => ConfigError::OutOfRange {
                origin,
                key,
                problem,
            },
        })
    }

    fn read_key(&mut self, origin: Origin, name: &str, value: &str) -> Result<(), ConfigError> {
        if let Some(key) = KEYS.iter().find(|key| key.name == name) {
            return self.set(origin, key, value);
        }
        let key = name.to_owned();
        Err(match in_milvus(name) {
            Some(meaning) => ConfigError::NotOurs {
                origin,
                key,
                meaning,
            },
            None => ConfigError::UnknownKey {
                origin,
                key,
                nearest: nearest(name, KEYS.iter().map(|key| (key.name.to_owned(), key.name))),
            },
        })
    }

    fn read_variable(&mut self, name: &OsString, value: &OsString) -> Result<(), ConfigError> {
        match variables::read(name, value) {
            // Docker Compose passes an unset variable as an empty string, so errors are ignored.
            Variable::Setting(key, "") => {
                let _ = self.set(Origin::Variable(variable(key.name)), key, "");
            }
            Variable::Setting(key, value) => {
                return self.set(Origin::Variable(variable(key.name)), key, value);
            }
            Variable::NotUtf8(key) => {
                return Err(ConfigError::BadValue {
                    origin: Origin::Variable(variable(key.name)),
                    key: key.name.to_owned(),
                    problem: "the value is not UTF-8".to_owned(),
                });
            }
            Variable::Fallback(key, value) if !self.given.contains_key(key.name) => {
                let origin = Origin::Variable(name.to_string_lossy().into_owned());
                return self.set(origin, key, value);
            }
            Variable::Fallback(..) => {}
            Variable::Unknown(name) => self.unused.push(unknown_variable(name)),
            Variable::Foreign => {}
        }
        Ok(())
    }

    fn read_file(&mut self, path: &Path) -> Vec<ConfigError> {
        let entries = std::fs::read(path)
            .map_err(|error| ConfigError::Unreadable {
                path: path.to_owned(),
                problem: error.to_string(),
            })
            .and_then(|bytes| {
                yaml::entries(&bytes).map_err(|problem| ConfigError::Malformed {
                    path: path.to_owned(),
                    problem,
                })
            });
        match entries {
            Ok(entries) => {
                let is_ours = |name: &str| KEYS.iter().any(|key| key.name == name);
                self.file_kind = FileKind::of(&entries, is_ours);
                let entries = entries.into_iter();
                entries
                    .filter_map(|entry| self.read_entry(path, entry).err())
                    .collect()
            }
            Err(problem) => vec![problem],
        }
    }

    fn read_entry(&mut self, path: &Path, entry: Entry) -> Result<(), ConfigError> {
        let Entry {
            name, value, line, ..
        } = entry;
        let origin = Origin::File(path.to_owned(), line);
        let section = name.split('.').next().unwrap_or_default();
        let is_ours = ["quorate", "dataCoord"].contains(&section);
        let meaning = in_milvus(&name);
        let conflict = value
            .as_deref()
            .and_then(|value| milvus::conflict(&name, value));
        self.conflicts.extend(conflict);
        match value {
            Some(value) if !is_ours && KEYS.iter().any(|key| key.name == name) => {
                // Earlier releases ignored this key, so an invalid value must not stop a replica after an upgrade.
                return self
                    .read_key(origin, &name, &value)
                    .map_err(ConfigError::into_tolerated);
            }
            Some(value) if is_ours && meaning.is_none() => {
                return self.read_key(origin, &name, &value);
            }
            None if is_ours && meaning.is_none() => {
                return Err(ConfigError::BadValue {
                    origin,
                    key: name,
                    problem: "expected a single value, not a list".to_owned(),
                });
            }
            _ => {}
        }
        let unused = match meaning {
            Some(meaning) => Unused {
                reason: format!("only in Milvus: {meaning}"),
                name,
                origin,
            },
            None => Unused {
                name: format!("section {section}"),
                origin,
                reason: "used by other programs".to_owned(),
            },
        };
        // Report each section once, at its first key.
        if !self.unused.iter().any(|known| known.name == unused.name) {
            self.unused.push(unused);
        }
        Ok(())
    }
}

fn unknown_variable(name: &str) -> Unused {
    let in_milvus = milvus_keys().find(|(key, _)| variable(key) == name);
    let meant = nearest(name, KEYS.iter().map(|key| (variable(key.name), key)));
    let reason = match (in_milvus, meant) {
        (Some((_, meaning)), _) => format!("only in Milvus: {meaning}"),
        (None, Some(key)) => {
            let meant = variable(key.name);
            format!("unknown; did you mean {meant} ({})?", key.meaning)
        }
        (None, None) => "unknown".to_owned(),
    };
    let name = name.escape_debug().to_string();
    Unused {
        origin: Origin::Variable(name.clone()),
        name,
        reason,
    }
}

/// Returns `value` with secrets redacted.
fn redacted(key: &Key, value: &str) -> String {
    if key.name.ends_with("secretKey") {
        return "(not shown)".to_owned();
    }
    without_login(value)
}
