//! Counts what was compared, to show how much a run has tested.

use std::collections::BTreeMap;
use std::fmt;

use super::side::{Answer, is_denial};
use super::step::{Caller, ROOT, Step};

/// Counts of what was equal.
#[derive(Debug, Default)]
pub struct Tally {
    methods: BTreeMap<&'static str, u64>,
    refusals: BTreeMap<String, u64>,
    changes: usize,
    /// Requests of users other than root while authentication was enabled: the successful and the denied ones.
    of_users: BTreeMap<&'static str, [u64; 2]>,
    stricter: BTreeMap<&'static str, u64>,
    ended_watches: u64,
}

impl Tally {
    /// Notes an answer that both gave.
    pub fn step(&mut self, step: &Step, answer: &Answer, has_auth: bool) {
        *self.methods.entry(step.method).or_default() += 1;
        if let Answer::Refused(text) = answer {
            *self.refusals.entry(text.clone()).or_default() += 1;
        }
        if has_auth && matches!(step.caller, Caller::User(name) if name != ROOT) {
            let [succeeded, denied] = self.of_users.entry(step.method).or_default();
            match answer.refusal() {
                None => *succeeded += 1,
                Some(text) => *denied += u64::from(is_denial(&text)),
            }
        }
    }

    /// Notes a request that the replicas had to deny, whether or not etcd would.
    pub fn stricter(&mut self, step: &Step) {
        *self.stricter.entry(step.method).or_default() += 1;
    }

    /// Notes a watch that ended with its permission.
    pub fn ended_watch(&mut self) {
        self.ended_watches += 1;
    }

    /// Notes changes that were reported to watches.
    pub fn changes(&mut self, many: usize) {
        self.changes += many;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (method, many) in &self.methods {
            writeln!(f, "{many:9}  {method}")?;
        }
        writeln!(f, "{:9}  changes told to watches", self.changes)?;
        writeln!(f, "refused, with the same code and text:")?;
        for (text, many) in &self.refusals {
            writeln!(f, "{many:9}  {text}")?;
        }
        writeln!(f, "of users other than root, successful and denied:")?;
        for (method, [succeeded, denied]) in &self.of_users {
            writeln!(f, "{succeeded:9} {denied:6}  {method}")?;
        }
        writeln!(
            f,
            "denied for an access that this etcd does not always check:"
        )?;
        for (method, many) in &self.stricter {
            writeln!(f, "{many:9}  {method}")?;
        }
        writeln!(
            f,
            "{:9}  watches ended with their permission",
            self.ended_watches
        )
    }
}
