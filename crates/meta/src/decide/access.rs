//! Access tokens, revoked certificates, and the audit trail of operator actions.

use super::{Ctx, RejectReason, reject};
use crate::command::CommandOutcome;
use crate::feature;
use crate::pb;
use crate::state::{Delta, State, StateChange, StateEvent};

/// Most access tokens at a time.
pub const ACCESS_TOKENS_MAX: usize = 1000;
/// Longest name of a token in bytes.
pub const TOKEN_NAME_BYTES_MAX: usize = 128;
/// Most prefixes of keys that a token is bound to.
pub const KEY_PREFIXES_MAX: usize = 16;
/// Longest of these prefixes in bytes.
pub const KEY_PREFIX_BYTES_MAX: usize = 256;
/// The maximum number of revoked certificates that have not expired.
pub const REVOKED_MAX: usize = 1000;
/// Entries of the audit trail that are kept, both of operators and of other roles.
pub const ACTIONS_MAX: u64 = 10_000;
/// Longest text of an entry in bytes; who, what and the outcome are one text each.
pub const ACTION_TEXT_BYTES_MAX: usize = 512;
/// Bytes of a hash.
const HASH_BYTES: usize = 32;

/// Older replicas know neither tokens nor the trail, and would stop at these commands.
fn refuse_early(state: &State) -> Option<CommandOutcome> {
    (state.feature_level() < feature::ACCESS).then(|| {
        reject(
            RejectReason::IllegalState,
            "access tokens and the audit trail are not available until every replica supports them; upgrade the \
             older replicas (see `quorate status -o json`)",
        )
    })
}

/// Refuses prefixes of keys that cannot be, and all of them while older replicas would make a token without any.
fn refuse_prefixes(state: &State, cmd: &pb::CreateAccessToken) -> Option<CommandOutcome> {
    let prefixes = &cmd.key_prefixes;
    if prefixes.is_empty() {
        return None;
    }
    if state.feature_level() < feature::BOUND_TOKENS {
        return Some(reject(
            RejectReason::IllegalState,
            "tokens cannot be bound to keys until every replica supports it; upgrade the older replicas (see \
             `quorate status -o json`)",
        ));
    }
    if !matches!(cmd.role(), pb::AccessRole::Reader | pb::AccessRole::Writer) {
        return Some(reject(
            RejectReason::Invalid,
            "only reader and writer tokens can be bound to keys",
        ));
    }
    let is_good = |prefix: &String| (1..=KEY_PREFIX_BYTES_MAX).contains(&prefix.len());
    let are_good = prefixes.len() <= KEY_PREFIXES_MAX && prefixes.iter().all(is_good);
    (!are_good).then(|| {
        reject(
            RejectReason::Invalid,
            format!(
                "a token can be bound to at most {KEY_PREFIXES_MAX} key prefixes, each of 1 to \
                 {KEY_PREFIX_BYTES_MAX} bytes"
            ),
        )
    })
}

pub(super) fn create_token(
    state: &State,
    ctx: Ctx,
    cmd: &pb::CreateAccessToken,
    out: &mut Delta,
) -> CommandOutcome {
    if let Some(refusal) = refuse_early(state) {
        return refusal;
    }
    if cmd.name.is_empty() || cmd.name.len() > TOKEN_NAME_BYTES_MAX {
        return reject(
            RejectReason::Invalid,
            format!(
                "a token name must be 1 to {TOKEN_NAME_BYTES_MAX} bytes, not {}",
                cmd.name.len()
            ),
        );
    }
    let is_known = cmd.role() != pb::AccessRole::Unspecified;
    if !is_known || cmd.hash.len() != HASH_BYTES || cmd.id <= 0 {
        return reject(
            RejectReason::Invalid,
            "a token needs an id, a role and a hash",
        );
    }
    if let Some(refusal) = refuse_prefixes(state, cmd) {
        return refusal;
    }
    if cmd.expires_at <= ctx.now.0 {
        return reject(
            RejectReason::Invalid,
            "the token's expiry time is in the past",
        );
    }
    if let Some(row) = state.access_token(cmd.id) {
        return if row.hash == cmd.hash {
            CommandOutcome::already()
        } else {
            reject(
                RejectReason::Exists,
                format!("token {} already exists", cmd.id),
            )
        };
    }
    let has_ended = |row: &pb::AccessTokenRow| state.has_ended(row, ctx.now);
    let taken = state
        .access_tokens()
        .find(|row| row.hash == cmd.hash || row.name == cmd.name && !has_ended(row));
    if let Some(row) = taken {
        return reject(
            RejectReason::Exists,
            format!(
                "a token named {} already exists; revoke it, or choose another name",
                row.name
            ),
        );
    }
    // Forget an expired token of the same name and, if the limit is reached, all expired tokens.
    let is_full = state.access_tokens().count() >= ACCESS_TOKENS_MAX;
    let gone = state
        .access_tokens()
        .filter(|row| has_ended(row) && (is_full || row.name == cmd.name));
    let gone: Vec<_> = gone
        .map(|row| StateChange::ForgetAccessToken(row.id))
        .collect();
    if is_full && gone.is_empty() {
        return reject(
            RejectReason::OverLimit,
            format!("the limit of {ACCESS_TOKENS_MAX} tokens is reached; revoke some"),
        );
    }
    out.changes.extend(gone);
    out.changes
        .push(StateChange::AccessToken(pb::AccessTokenRow {
            id: cmd.id,
            name: cmd.name.clone(),
            role: cmd.role,
            hash: cmd.hash.clone(),
            created_by: cmd.created_by.clone(),
            created_at: ctx.now.0,
            expires_at: cmd.expires_at,
            key_prefixes: cmd.key_prefixes.clone(),
        }));
    out.events.push(StateEvent::AccessTokens);
    CommandOutcome::done()
}

pub(super) fn revoke_token(
    state: &State,
    cmd: &pb::RevokeAccessToken,
    out: &mut Delta,
) -> CommandOutcome {
    if state.access_token(cmd.id).is_none() {
        return CommandOutcome::already();
    }
    out.changes.push(StateChange::ForgetAccessToken(cmd.id));
    out.events.push(StateEvent::AccessTokens);
    CommandOutcome::done()
}

pub(super) fn revoke_certificate(
    state: &State,
    ctx: Ctx,
    cmd: &pb::RevokedCertificate,
    out: &mut Delta,
) -> CommandOutcome {
    if state.feature_level() < feature::REVOKED_CERTIFICATES {
        return reject(
            RejectReason::IllegalState,
            "certificates cannot be revoked until every replica supports it; upgrade the older replicas",
        );
    }
    let mut certificates = state.revoked_certificates().to_vec();
    if certificates
        .iter()
        .any(|it| it.key_id == cmd.key_id && it.expires_ms >= cmd.expires_ms)
    {
        return CommandOutcome::already();
    }
    let is_full = certificates.len() >= REVOKED_MAX;
    certificates
        .retain(|it| it.key_id != cmd.key_id && (!is_full || it.expires_ms >= ctx.pos.wall_ms));
    if certificates.len() >= REVOKED_MAX {
        return reject(
            RejectReason::OverLimit,
            format!(
                "the limit of {REVOKED_MAX} revoked certificates is reached; use quorate.client.tls.crl"
            ),
        );
    }
    certificates.push(cmd.clone());
    out.changes
        .push(StateChange::Revoked(pb::RevokedCertificates {
            certificates,
        }));
    out.events.push(StateEvent::AccessTokens);
    CommandOutcome::done()
}

/// Records what a client is about to do. Only an operator's record can evict an operator's.
pub(super) fn record_action(
    state: &State,
    ctx: Ctx,
    cmd: &pb::RecordAction,
    out: &mut Delta,
) -> CommandOutcome {
    if let Some(refusal) = refuse_early(state) {
        return refusal;
    }
    if cmd.who.len().max(cmd.what.len()) > ACTION_TEXT_BYTES_MAX {
        return refuse_long();
    }
    let number = state.singleton.actions;
    let mut row = state.singleton;
    row.actions = number + 1;
    out.changes.push(StateChange::Singleton(row));
    let by_program = cmd.by_program && state.feature_level() >= feature::SPLIT_AUDIT;
    let kept = &state.actions[usize::from(by_program)];
    if let Some(oldest) = kept.first().filter(|_| kept.len() as u64 >= ACTIONS_MAX) {
        out.changes.push(StateChange::ForgetAction(*oldest));
    }
    let action = pb::ActionRow {
        at: ctx.now.0,
        who: cmd.who.clone(),
        what: cmd.what.clone(),
        by_program,
        wall_ms: super::events::time_to_store(state, state.feature_level(), ctx.pos.wall_ms),
    };
    out.changes.push(StateChange::Action(number, action));
    CommandOutcome::Done(pb::Reply {
        id: number as i64,
        ..Default::default()
    })
}

/// Records how an action ended.
pub(super) fn end_action(
    state: &State,
    ctx: Ctx,
    cmd: &pb::EndAction,
    out: &mut Delta,
) -> CommandOutcome {
    if cmd.number >= state.singleton.actions {
        return reject(
            RejectReason::Invalid,
            format!("there is no action {}", cmd.number),
        );
    }
    if cmd.outcome.len() > ACTION_TEXT_BYTES_MAX {
        return refuse_long();
    }
    if !state.actions.iter().any(|kept| kept.contains(&cmd.number)) {
        // Newer entries have replaced it.
        return CommandOutcome::already();
    }
    let end = pb::ActionEndRow {
        at: ctx.now.0,
        outcome: cmd.outcome.clone(),
    };
    out.changes.push(StateChange::ActionEnd(cmd.number, end));
    CommandOutcome::done()
}

fn refuse_long() -> CommandOutcome {
    reject(
        RejectReason::Invalid,
        format!("audit trail texts are limited to {ACTION_TEXT_BYTES_MAX} bytes"),
    )
}
