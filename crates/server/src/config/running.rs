//! The settings of a running replica. A reload that contains an error changes nothing.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::PathBuf;

use parking_lot::Mutex;

use super::{Config, ConfigError, KEYS, Loaded, Origin, Override, Setting, load, read};

/// The sources of a replica's settings. They may contain secrets, so this type does not implement `Debug`.
#[derive(Clone, Default)]
pub struct Source {
    /// The file, if there is one.
    pub file: Option<PathBuf>,
    /// The environment of the process.
    pub variables: Vec<(OsString, OsString)>,
    /// Settings from the command line.
    pub overrides: Vec<Override>,
}

impl Source {
    /// The text of the file; `None` if it can't be read or there is none.
    fn text(&self) -> Option<Vec<u8>> {
        std::fs::read(self.file.as_ref()?).ok()
    }
}

/// A setting that a reload found to have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    /// Full name of the key.
    pub key: &'static str,
    /// The old value, with secrets redacted.
    pub from: String,
    /// The new value, with secrets redacted.
    pub to: String,
    /// Where the new value was set.
    pub origin: Origin,
    /// Whether the old value applies until the next restart.
    pub needs_restart: bool,
}

/// The settings that a running replica currently uses.
pub struct Running {
    source: Source,
    state: Mutex<State>,
}

struct State {
    loaded: Loaded,
    /// The file's contents when the settings were last loaded.
    read: Option<Vec<u8>>,
    /// The file's contents at the last check for changes.
    seen: Option<Vec<u8>>,
}

impl Running {
    /// Reads the settings that a replica starts with.
    ///
    /// # Errors
    /// The first error that prevents the replica from starting.
    pub fn start(source: Source) -> Result<Self, ConfigError> {
        // Read the file before loading the settings, so that a change in between is detected.
        let text = source.text();
        let variables = source.variables.iter().cloned();
        let loaded = load(source.file.as_deref(), variables, &source.overrides)?;
        let state = State {
            loaded,
            read: text.clone(),
            seen: text,
        };
        Ok(Self {
            source,
            state: Mutex::new(state),
        })
    }

    /// A copy of the current settings.
    pub fn config(&self) -> Config {
        self.state.lock().loaded.config.clone()
    }

    /// Whether Quorate is configured as Milvus's DataCoord.
    pub fn serves_milvus(&self) -> bool {
        !self.state.lock().loaded.config.milvus.root_path.is_empty()
    }

    /// Every setting with its value, with secrets redacted.
    pub fn list(&self) -> Vec<Setting> {
        self.state.lock().loaded.settings().collect()
    }

    /// The settings that all replicas should share, by key, if they differ from their defaults.
    pub fn shared(&self) -> HashMap<String, String> {
        let (config, defaults) = (&self.state.lock().loaded.config, Config::default());
        let changed = KEYS
            .iter()
            .filter(|key| !key.is_same(config, &defaults) && key.is_shared());
        changed
            .map(|key| (key.name.to_owned(), key.text_in(config)))
            .collect()
    }

    /// Warnings to log about invalid, risky and ignored settings.
    pub fn warnings(&self) -> Vec<String> {
        self.state.lock().loaded.warnings()
    }

    /// Errors that were tolerated at startup. A successful reload clears them.
    pub fn tolerated(&self) -> Vec<ConfigError> {
        self.state.lock().loaded.tolerated.clone()
    }

    /// Whether the file has changed since it was loaded. A change counts only once two consecutive checks see the same
    /// contents, because the file may be partly written.
    pub fn is_outdated(&self) -> bool {
        let text = self.source.text();
        let mut state = self.state.lock();
        let is_settled = text == state.seen;
        let is_outdated = is_settled && text != state.read;
        state.seen = text;
        is_outdated
    }

    /// Reloads the settings, and applies those that can change at runtime. Returns every changed setting, including
    /// those that need a restart.
    ///
    /// # Errors
    /// Every error in the new settings. The old settings remain in effect.
    pub fn reload(&self) -> Result<Vec<Changed>, Vec<ConfigError>> {
        let text = self.source.text();
        let Source {
            file,
            variables,
            overrides,
        } = &self.source;
        let (new, problems) = read(file.as_deref(), variables.iter().cloned(), overrides);
        let mut state = self.state.lock();
        (state.read, state.seen) = (text.clone(), text);
        match problems.is_empty() {
            true => state.loaded.adopt(new).map_err(|problem| vec![problem]),
            false => Err(problems),
        }
    }
}

impl Loaded {
    fn adopt(&mut self, mut new: Self) -> Result<Vec<Changed>, ConfigError> {
        let config = self.config.with(&new.config);
        config.validate()?;
        let settings = KEYS.iter().zip(self.settings().zip(new.settings()));
        let changed = settings
            // Two keys may set the same field: only the one whose text differs has changed it.
            .filter(|(key, _)| {
                self.text_of(key) != new.text_of(key) && !key.is_same(&self.config, &new.config)
            })
            .map(|(key, (old, new))| Changed {
                key: key.name,
                from: old.value,
                to: new.value,
                origin: new.origin,
                needs_restart: key.needs_restart(),
            })
            .collect();
        self.config = config;
        self.unused = new.unused;
        self.conflicts = new.conflicts;
        self.file_kind = new.file_kind;
        self.tolerated = new.tolerated;
        for key in KEYS.iter().filter(|key| !key.needs_restart()) {
            match new.given.remove(key.name) {
                Some(given) => self.given.insert(key.name, given),
                None => self.given.remove(key.name),
            };
        }
        Ok(changed)
    }
}

impl Config {
    /// Returns a copy with the values of `new` for all keys that do not need a restart.
    pub(super) fn with(&self, new: &Self) -> Self {
        let mut config = self.clone();
        for key in KEYS.iter().filter(|key| !key.needs_restart()) {
            key.copy(&mut config, new);
        }
        config
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::Duration;

    use super::*;

    /// Loads settings from a new file in `dir`, and returns its path so that the test can rewrite it.
    fn running(dir: &tempfile::TempDir, yaml: &str) -> (PathBuf, Running) {
        let file = dir.path().join("quorate.yaml");
        std::fs::write(&file, yaml).unwrap();
        let source = Source {
            file: Some(file.clone()),
            variables: vec![("QUORATE_DATADIR".into(), "/d".into())],
            overrides: vec![Override {
                flag: "--set",
                key: "dataCoord.segment.maxRows".to_owned(),
                value: "9".to_owned(),
            }],
        };
        (file, Running::start(source).unwrap())
    }

    #[test]
    fn what_can_be_is_taken_over_and_the_rest_waits_for_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (file, running) = running(&dir, "dataCoord.segment.maxSize: 1MB\n");
        let started = running.config();
        let yaml = "dataCoord.segment.maxSize: 2MB\ndataCoord.segment.maxRows: 5\nquorate.raft.heartbeat: 60ms\n";
        std::fs::write(&file, yaml).unwrap();
        let told = |changed: Vec<Changed>| -> Vec<(&str, String, String, bool)> {
            let told = |one: Changed| (one.key, one.from, one.to, one.needs_restart);
            changed.into_iter().map(told).collect()
        };
        let heartbeat = (
            "quorate.raft.heartbeat",
            "50ms".to_owned(),
            "60ms".to_owned(),
            true,
        );
        let size = (
            "dataCoord.segment.maxSize",
            "1MB".to_owned(),
            "2MB".to_owned(),
            false,
        );
        assert_eq!(
            told(running.reload().unwrap()),
            [heartbeat.clone(), size],
            "the command line goes before the file"
        );
        let config = running.config();
        assert_eq!(config.policy.plan.segment.size_bytes_max, 2 << 20);
        assert_eq!(config.raft, started.raft);
        assert_eq!(told(running.reload().unwrap()), [heartbeat]);
    }

    #[test]
    fn a_file_with_an_error_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (file, running) = running(&dir, "dataCoord.flush.maxIdleDuration: 7\n");
        let started = running.config();
        let yaml = "dataCoord.flush.maxIdleDuration: 8\ndataCoord.gc.interval: never\nquorate.nothing: 1\n";
        std::fs::write(&file, yaml).unwrap();
        let problems = running.reload().unwrap_err();
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].to_string().contains("quorate.yaml:2"));
        assert_eq!(running.config(), started);
        std::fs::remove_file(&file).unwrap();
        assert!(running.reload().is_err(), "the file is gone");
        assert_eq!(running.config(), started);
        assert_eq!(
            running.config().policy.plan.seal.idle_ms_max,
            Duration::from_secs(7).as_millis() as u64
        );
    }

    #[test]
    fn a_file_counts_once_it_rests() {
        let dir = tempfile::tempdir().unwrap();
        let (file, running) = running(&dir, "dataCoord.gc.interval: 7\n");
        assert!(!running.is_outdated());
        for part in ["dataCoord.gc.", "dataCoord.gc.interval: 8\n"] {
            std::fs::write(&file, part).unwrap();
            assert!(!running.is_outdated(), "it has just changed");
        }
        assert!(running.is_outdated());
        assert_eq!(running.reload().unwrap().len(), 1);
        assert!(!running.is_outdated());
    }
}
