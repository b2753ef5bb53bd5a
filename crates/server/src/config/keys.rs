//! The table of all settings. Each entry has a name, allowed values, a field, when a change takes effect, and a
//! description. File parsing, environment variables, reloading and the documentation all use this table.
//!
//! Settings that a collection can override come from [`PROPERTIES`].

use std::sync::LazyLock;

use quorate_meta::plan::property::{PROPERTIES, Property};

use super::Config;
use super::kind::describe;
use super::parse::{ValueError, amount};

/// One setting.
#[derive(Clone, Copy)]
pub struct Key {
    /// Full name, as in the file.
    pub name: &'static str,
    /// Description for the documentation.
    pub meaning: &'static str,
    /// When a changed value takes effect.
    pub takes_effect: TakesEffect,
    /// Shown when the key has no value: a phrase such as `none`, or the name of the fallback variable.
    pub(super) unset: &'static str,
    field: Field,
}

/// When a changed value of a setting takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakesEffect {
    /// A running replica applies the new value.
    Immediately,
    /// The value is read only at startup, or other processes depend on the old value.
    AfterRestart,
}

/// Where a value is stored.
#[derive(Clone, Copy)]
enum Field {
    /// In the planners' policy; a collection can override the value.
    Planner(&'static Property),
    /// In a field of [`Config`].
    Replica {
        /// Parses a value into the field. An invalid value changes nothing.
        read: fn(&mut Config, &str) -> Result<(), ValueError>,
        /// Formats the value; empty if it is unset.
        show: fn(&Config) -> String,
        /// Copies the field from the second configuration to the first.
        copy: fn(&mut Config, &Config),
        is_same: fn(&Config, &Config) -> bool,
        /// Describes the possible values.
        describe: fn() -> String,
    },
}

/// Builds a [`Key`] from its name, when a change takes effect, value type, [`Config`] field and description.
macro_rules! key {
    ($name:literal, $takes_effect:ident, $kind:expr, $($field:ident).+, $meaning:literal) => {
        $crate::config::keys::Key {
            name: $name,
            meaning: $meaning,
            takes_effect: $crate::config::keys::TakesEffect::$takes_effect,
            unset: "none",
            field: $crate::config::keys::Field::Replica {
                read: |config, text| {
                    config.$($field).+ = $crate::config::kind::Kind::read(&$kind, text)?;
                    Ok(())
                },
                show: |config| $crate::config::kind::Kind::show(&$kind, &config.$($field).+),
                copy: |config, new| config.$($field).+.clone_from(&new.$($field).+),
                is_same: |one, other| one.$($field).+ == other.$($field).+,
                describe: || $crate::config::kind::Describe::describe(&$kind),
            },
        }
    };
}

// Declared after `key!`, so that they can use the macro.
mod compaction;
mod milvus;
mod network;
mod nodes;
mod objects;
mod replica;

/// Every key, in the order of the documentation.
pub static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let policy = Config::default().policy.plan;
    let planners = PROPERTIES
        .iter()
        .filter(|property| property.of(&policy).is_some());
    let sections = [
        replica::KEYS,
        milvus::KEYS,
        network::KEYS,
        nodes::KEYS,
        compaction::KEYS,
        objects::KEYS,
    ];
    let rows = sections.into_iter().flatten().copied();
    rows.chain(planners.map(Key::of_planner)).collect()
});

impl Key {
    fn of_planner(property: &'static Property) -> Self {
        Self {
            name: property.name,
            meaning: property.meaning,
            takes_effect: TakesEffect::Immediately,
            unset: "none",
            field: Field::Planner(property),
        }
    }

    /// Sets the phrase or fallback variable that is shown when the key has no value.
    const fn unset(self, unset: &'static str) -> Self {
        Self { unset, ..self }
    }

    /// Whether a changed value takes effect only after a restart.
    pub fn needs_restart(&self) -> bool {
        self.takes_effect == TakesEffect::AfterRestart
    }

    /// Parses `text` and stores the value in `config`. An invalid value changes nothing.
    ///
    /// # Errors
    /// The value cannot be parsed, or is out of range.
    pub(super) fn read(&self, config: &mut Config, text: &str) -> Result<(), ValueError> {
        match self.field {
            Field::Planner(property) => {
                let value = amount(text, property.unit, &property.range)?;
                property.put(&mut config.policy.plan, value);
                Ok(())
            }
            Field::Replica { read, .. } => read(config, text),
        }
    }

    /// Copies this key's value from `new` to `config`.
    pub(super) fn copy(&self, config: &mut Config, new: &Config) {
        match self.field {
            Field::Planner(property) => {
                if let Some(value) = property.of(&new.policy.plan) {
                    property.put(&mut config.policy.plan, value);
                }
            }
            Field::Replica { copy, .. } => copy(config, new),
        }
    }

    /// Whether two configurations have the same value for this key.
    pub(super) fn is_same(&self, one: &Config, other: &Config) -> bool {
        match self.field {
            Field::Planner(property) => {
                property.of(&one.policy.plan) == property.of(&other.policy.plan)
            }
            Field::Replica { is_same, .. } => is_same(one, other),
        }
    }

    /// The default value. If there is none, returns in parentheses what applies instead.
    pub fn default_text(&self) -> String {
        self.text_in(&Config::default())
    }

    /// Whether all replicas should have the same value. Addresses, paths, secrets and resource limits may differ.
    pub(super) fn is_shared(&self) -> bool {
        const PER_REPLICA: [&str; 23] = [
            "access.hosts",
            "access.operatorToken",
            "advertise.",
            "calls.memory",
            "client.",
            "cluster.",
            "connections",
            "dataDir",
            "disk.",
            "access.certificateUsers",
            "etcd.clientApi",
            "etcd.defragmentAtStart",
            "etcd.streamsMax",
            "tls.",
            "etcd.insecure",
            "listen.",
            "name",
            "objectStore.",
            "peer.",
            "raft.logBytes",
            "snapshot.encryptionKeyFile",
            "snapshot.target",
            "snapshot.transferRate",
        ];
        let own = self.name.strip_prefix("quorate.");
        let is_address = self.name == "dataCoord.port";
        !is_address && own.is_none_or(|name| !PER_REPLICA.iter().any(|it| name.starts_with(it)))
    }

    /// This key's value in `config`, in canonical form.
    pub(super) fn text_in(&self, config: &Config) -> String {
        let text = match self.field {
            Field::Planner(property) => {
                let value = property.of(&config.policy.plan);
                value.map_or_else(String::new, |value| property.unit.show(value))
            }
            Field::Replica { show, .. } => show(config),
        };
        match text.is_empty() {
            true => format!("({})", self.unset),
            false => text,
        }
    }

    /// A short description of the allowed values.
    pub fn values(&self) -> String {
        match self.field {
            Field::Planner(property) => describe(property.unit, &property.range),
            Field::Replica { describe, .. } => describe(),
        }
    }
}

/// The Milvus keys that have no effect in Quorate, each with what it does in Milvus.
pub fn milvus_keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("milvus_keys.txt").lines();
    lines.filter_map(|line| line.split_once('\t'))
}
