//! Encodes writes to the etcd keyspace as Raft commands, and decodes their results.

use prost::Message;
use quorate_etcd::log::answer::Answer;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::{EtcdRefusal, log};
use quorate_leadership::{ApiError, Epoch};
use quorate_meta::command::Command;
use quorate_meta::pb;

use crate::error::{EtcdError, EtcdResult};

/// A change of the store as a command of the log.
pub(crate) fn to_command(change: Change) -> Command {
    by("", change)
}

/// The same for a change that `who` asks for. Events name the caller who deletes many keys.
pub(crate) fn by(who: &str, change: Change) -> Command {
    let change = log::Command {
        command: Some(change),
    };
    Command::Etcd(pb::Etcd {
        command: change.encode_to_vec().into(),
        who: who.to_owned(),
    })
}

/// The answer of apply to a change.
///
/// # Errors
/// The change was refused.
pub(crate) fn decode_answer(reply: pb::Reply) -> EtcdResult<Answer> {
    let answer = log::Answer::decode(reply.etcd).ok();
    match answer.and_then(|answer| answer.answer) {
        Some(Answer::Refused(number)) => match EtcdRefusal::from_u32(number) {
            Some(refusal) => Err(refusal.into()),
            None => Err(odd_answer()),
        },
        Some(answer) => Ok(answer),
        None => Err(odd_answer()),
    }
}

/// Has this leader change the store. Nothing changes if another one has taken its place.
///
/// # Errors
/// The change was refused, no quorum answers, or leadership is gone.
pub async fn change_as_leader(epoch: &Epoch, change: Change) -> EtcdResult<Answer> {
    decode_answer(epoch.propose_fenced(to_command(change)).await?)
}

/// The error for an answer of apply that cannot be read, or does not fit the change.
pub(crate) fn odd_answer() -> EtcdError {
    ApiError::Unknown("cannot decode the result of applying the command".into()).into()
}
