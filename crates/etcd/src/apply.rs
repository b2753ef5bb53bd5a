//! Applies Raft commands to the etcd keyspace.

use std::io;

use crate::compare::LOOKS_MAX;
use crate::draft::Draft;
use crate::emptied::Emptied;
use crate::log::{self, Answer, Done, NoSpace, answer, command};
use crate::pb::mvccpb::Event;
use crate::ranges::CheapReads;
use crate::refusal::{DecideError, DecideResult, EtcdRefusal};
use crate::rows::{Rows, StoreWrite, damaged};
use crate::{auth, delete, history, import, lease, put, quota, txn};

/// How changes are written. Rows of both layouts can be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ValueLayout {
    /// The layout up to feature level 4. A value is stored with its key, and written again when the key is replaced or
    /// deleted.
    Inline,
    /// Large values have rows of their own, which are not moved. A deletion of many keys leaves a tombstone, and
    /// [`Trim`](log::Trim) moves the keys later.
    #[default]
    Apart,
}

/// Answers whose exact size is measured before the size of others is estimated.
const MEASURED_MAX: usize = 8;

/// Rules that depend on the cluster's feature level. By default all that this release knows are in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureRules {
    /// A transaction whose compares read too many keys is refused, and none is refused for a large answer.
    pub bounds_txns: bool,
    /// The layout of what is written.
    pub layout: ValueLayout,
}

impl Default for FeatureRules {
    fn default() -> Self {
        Self {
            bounds_txns: true,
            layout: ValueLayout::Apart,
        }
    }
}

impl FeatureRules {
    /// The most work that the compares of a transaction may take.
    pub(crate) fn looks_max(self) -> Option<u64> {
        self.bounds_txns.then_some(LOOKS_MAX)
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq)]
pub struct ApplyResult {
    /// The answer for the proposer. It is empty when it would take long: then [`answer_txn`](crate::answer_txn) makes
    /// it.
    pub answer: log::Answer,
    /// Writes, to be applied together.
    pub writes: Vec<StoreWrite>,
    /// The revision that the command made, if it changed keys.
    pub revision: Option<i64>,
    /// Events for watchers: all changes of that revision, in order. `prev_kv` is the key as it was before the revision;
    /// a new key has none. `None`: there are too many to keep in memory, and
    /// [`watched_events_after`](crate::watched_events_after) reads them.
    pub events: Option<Vec<Event>>,
    /// How many keys there were before it, and how many there are since.
    pub keys: (u64, u64),
}

impl From<EtcdRefusal> for ApplyResult {
    fn from(refusal: EtcdRefusal) -> Self {
        Self {
            answer: Answer {
                answer: Some(answer::Answer::Refused(refusal as u32)),
            },
            writes: Vec::new(),
            revision: None,
            events: Some(Vec::new()),
            keys: (0, 0),
        }
    }
}

/// Applies a command. A refused one writes nothing.
///
/// `at_ms` is the log's time, in milliseconds since the Unix epoch. Fails when rows cannot be read, and at a command
/// that only a later release knows.
pub fn apply(
    rows: &dyn Rows,
    at_ms: u64,
    rules: FeatureRules,
    command: &log::Command,
) -> io::Result<ApplyResult> {
    let Some(command) = &command.command else {
        return Err(damaged(
            "the log contains a command unknown to this release",
        ));
    };
    let mut draft = Draft::new(rows, at_ms)?;
    draft.layout = rules.layout;
    let mut outcome = carry_out(&mut draft, rules, command, true);
    if let (Err(DecideError::Refused(EtcdRefusal::AnswerTooLarge)), command::Command::Txn(_)) =
        (&outcome, command)
    {
        draft = Draft::new(rows, at_ms)?;
        draft.layout = rules.layout;
        outcome = carry_out(&mut draft, rules, command, false);
    }
    match outcome {
        Ok(answer) => Ok(draft.finish(answer)),
        Err(DecideError::Refused(refusal)) => Ok(refusal.into()),
        Err(DecideError::Failed(error)) => Err(error),
    }
}

/// Applies a command. The answer is `None` if it would take long. With `guesses`, a transaction may be wrongly refused
/// as too large.
fn carry_out(
    draft: &mut Draft<'_>,
    rules: FeatureRules,
    command: &command::Command,
    guesses: bool,
) -> DecideResult<Option<answer::Answer>> {
    use answer::Answer;
    use command::Command;
    let is_clients = matches!(
        command,
        Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Grant(_)
            | Command::Revoke(_)
    );
    if is_clients && draft.head.is_closed {
        return Err(EtcdRefusal::Closed.into());
    }
    let adds_data = match command {
        Command::Put(_) | Command::Grant(_) => true,
        Command::Txn(request) => !txn::puts_nothing(request),
        _ => false,
    };
    if adds_data && draft.head.no_space() == NoSpace::Manual {
        return Err(EtcdRefusal::NoSpace.into());
    }
    let answer = match command {
        Command::Put(request) => {
            draft.is_single_put = true;
            Answer::Put(put::put(draft, request)?)
        }
        Command::DeleteRange(request) => {
            let nothing = &mut Emptied::default();
            Answer::DeleteRange(delete::delete_range(draft, nothing, request)?)
        }
        Command::Txn(request) => {
            let mut ranges = CheapReads::new(!txn::may_answer_long(request), !rules.bounds_txns);
            if guesses {
                ranges = ranges.guessing(request, MEASURED_MAX);
            }
            let answer = txn::txn(draft, rules.looks_max(), &mut ranges, request)?;
            if ranges.has_left_out() {
                return check_quotas(draft, adds_data).map(|()| None);
            }
            Answer::Txn(answer)
        }
        Command::Compact(request) => Answer::Compact(history::compact(draft, request)?),
        Command::Grant(request) => Answer::Grant(lease::grant(draft, request)?),
        Command::Revoke(request) => Answer::Revoke(lease::revoke(draft, request)?),
        Command::Trim(trim) => {
            history::trim(draft, trim)?;
            done(draft)
        }
        Command::Skip(skip) => {
            history::skip(draft, skip);
            done(draft)
        }
        Command::Import(import) => {
            import::import(draft, import)?;
            done(draft)
        }
        Command::SetQuotas(quotas) => {
            quota::set(draft, quotas)?;
            done(draft)
        }
        Command::Auth(change) => {
            auth::change(draft, change)?;
            done(draft)
        }
        Command::SetAlarm(alarm) => {
            quota::set_alarm(&mut draft.head, alarm);
            done(draft)
        }
    };
    if is_clients {
        check_quotas(draft, adds_data)?;
    }
    Ok(Some(answer))
}

fn check_quotas(draft: &Draft<'_>, adds_data: bool) -> DecideResult<()> {
    // A deletion adds history, but must succeed: it is the way out. So must a lease without keys.
    let adds_history = adds_data && draft.changes() > 0;
    Ok(draft.quotas.check(&draft.head, adds_history)?)
}

fn done(draft: &Draft<'_>) -> answer::Answer {
    answer::Answer::Done(Done {
        revision: draft.head.revision,
    })
}
