//! Commands in log entries: encoding, outcomes and entry size limits.

use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message};

use crate::decide::RejectReason;
use crate::feature::{self, Unsupported};
use crate::pb;
use crate::time::Ts;

pub use pb::stamped::Command;

/// Most commands in one entry.
pub const ENTRY_COMMANDS_MAX: usize = 256;
/// Entries are filled up to this many bytes; a bigger command goes alone.
pub const ENTRY_BYTES_TARGET: usize = 1 << 20;
/// No command may be bigger than this.
pub const COMMAND_BYTES_MAX: usize = 32 << 20;

/// An entry that can't be carried out. Fatal: a replica stops rather than skip it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// Not protobuf.
    #[error("log entry cannot be decoded: {0}")]
    Malformed(String),
    /// A command of a newer release.
    #[error("log entry contains a command this release does not support; upgrade this replica")]
    UnknownCommand,
    /// It raises the feature level above what this release supports.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
}

/// A command of a leader's loop: refused unless its entry is of the same term.
pub fn fenced(term: u64, at: Ts, command: Command) -> pb::Stamped {
    pb::Stamped {
        fence: term,
        at: at.0,
        command: Some(command),
    }
}

/// A command that reports what a client or data node did: valid in every leader's term.
pub fn unfenced(at: Ts, command: Command) -> pb::Stamped {
    fenced(0, at, command)
}

/// Encodes an entry without a wall-clock time.
pub fn encode_entry(commands: Vec<pb::Stamped>) -> Bytes {
    encode_entry_at(0, commands)
}

/// Encodes an entry that is proposed at this wall-clock time, in milliseconds since the Unix epoch.
pub fn encode_entry_at(wall_ms: u64, commands: Vec<pb::Stamped>) -> Bytes {
    Bytes::from(pb::Entry { commands, wall_ms }.encode_to_vec())
}

/// The wall-clock time of an encoded entry, if it has one.
pub fn entry_wall_ms(bytes: &[u8]) -> Option<u64> {
    let wall_ms = pb::EntryTime::decode(bytes).ok()?.wall_ms;
    (wall_ms != 0).then_some(wall_ms)
}

/// Decodes an entry.
///
/// # Errors
/// Malformed bytes, or a command or feature level this release does not know.
pub fn decode_entry(bytes: &[u8]) -> Result<pb::Entry, EntryError> {
    check_entry(pb::Entry::decode(bytes))
}

/// Like [`decode_entry`], but etcd commands share `bytes` instead of copying their values. Other commands are copied,
/// because the state keeps parts of them, which would keep the whole entry in memory.
///
/// # Errors
/// See [`decode_entry`].
pub fn decode_shared_entry(bytes: &Bytes) -> Result<pb::Entry, EntryError> {
    let decode = |part: Bytes| match is_etcd(&part) {
        true => pb::Stamped::decode(part),
        false => pb::Stamped::decode(&part[..]),
    };
    check_entry(pb::EntryParts::decode(bytes.clone()).and_then(|parts| {
        let mut commands = Vec::with_capacity(parts.commands.len());
        for part in parts.commands {
            commands.push(decode(part)?);
        }
        let wall_ms = parts.wall_ms;
        Ok(pb::Entry { commands, wall_ms })
    }))
}

/// Whether an encoded [`pb::Stamped`] has an etcd command.
fn is_etcd(mut stamped: &[u8]) -> bool {
    const ETCD: u32 = 120;
    while let Ok((number, kind)) = decode_key(&mut stamped) {
        if number == ETCD {
            return true;
        }
        if skip_field(kind, number, &mut stamped, DecodeContext::default()).is_err() {
            break;
        }
    }
    false
}

fn check_entry(entry: Result<pb::Entry, DecodeError>) -> Result<pb::Entry, EntryError> {
    let entry = entry.map_err(|error| EntryError::Malformed(error.to_string()))?;
    for stamped in &entry.commands {
        match &stamped.command {
            None => return Err(EntryError::UnknownCommand),
            Some(Command::RaiseFeatureLevel(raise)) => feature::check(raise.level)?,
            Some(_) => {}
        }
    }
    Ok(entry)
}

/// The result of a command: replicated data, never an error.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandOutcome {
    /// Carried out.
    Done(pb::Reply),
    /// It had been carried out before; the answer is the same.
    Already(pb::Reply),
    /// Refused by a rule; left no trace.
    Rejected(RejectReason, String),
}

impl CommandOutcome {
    /// Carried out, with an empty reply.
    pub fn done() -> Self {
        Self::Done(pb::Reply::default())
    }

    /// Carried out before, with an empty reply.
    pub fn already() -> Self {
        Self::Already(pb::Reply::default())
    }

    /// The reply of a command that was carried out, now or before.
    ///
    /// # Errors
    /// The refusal.
    pub fn into_reply(self) -> Result<pb::Reply, (RejectReason, String)> {
        match self {
            Self::Done(reply) | Self::Already(reply) => Ok(reply),
            Self::Rejected(reason, detail) => Err((reason, detail)),
        }
    }

    fn to_pb(&self) -> pb::Outcome {
        use pb::outcome::Outcome as Kind;
        let kind = match self {
            Self::Done(reply) => Kind::Done(reply.clone()),
            Self::Already(reply) => Kind::Already(reply.clone()),
            Self::Rejected(reason, detail) => Kind::Rejected(pb::Rejected {
                reason: *reason as u32,
                detail: detail.clone(),
            }),
        };
        pb::Outcome {
            outcome: Some(kind),
        }
    }
}

/// Encodes the outcomes of an entry's commands, in their order.
pub fn encode_outcomes(outcomes: &[CommandOutcome]) -> Bytes {
    let outcomes = outcomes.iter().map(CommandOutcome::to_pb).collect();
    Bytes::from(pb::Outcomes { outcomes }.encode_to_vec())
}

/// Decodes the outcomes of an entry's commands. `None`: the bytes are something else.
pub fn decode_outcomes(bytes: &Bytes) -> Option<Vec<CommandOutcome>> {
    use pb::outcome::Outcome as Kind;
    pb::Outcomes::decode(bytes.clone())
        .ok()?
        .outcomes
        .into_iter()
        .map(|outcome| {
            Some(match outcome.outcome? {
                Kind::Done(reply) => CommandOutcome::Done(reply),
                Kind::Already(reply) => CommandOutcome::Already(reply),
                Kind::Rejected(pb::Rejected { reason, detail }) => {
                    CommandOutcome::Rejected(RejectReason::from_u32(reason)?, detail)
                }
            })
        })
        .collect()
}
