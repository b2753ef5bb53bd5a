//! Answers from the own state of a replica that does not lead.
//!
//! The code that admits such a call wraps it. [`Node::barrier`](crate::Node::barrier) then asks no leader. Writes still fail, because they
//! need an [`Epoch`](crate::Epoch).
//!
//! - In [`caught_up`], the replica has all that was acknowledged before the call, so its answers are those of the leader.
//!   What needs a leader's memory fails, and the call goes to the leader.
//! - In [`from_memory`], the state may be old: nobody leads, or the caller asks for that. The answer lacks what only a
//!   leader has in memory.

use quorate_rpc::Staleness;

tokio::task_local! {
    /// None: it has all that was acknowledged before the call.
    static OWN_STATE: Option<Staleness>;
}

/// Runs a call so that it is answered from this replica's own state, which has all that was acknowledged before the call.
pub fn caught_up<F: Future>(answer: F) -> impl Future<Output = F::Output> {
    OWN_STATE.scope(None, answer)
}

/// Runs a call so that it is answered from this replica's own state, which is as old as `stale` says.
pub fn from_memory<F: Future>(stale: Staleness, answer: F) -> impl Future<Output = F::Output> {
    OWN_STATE.scope(Some(stale), answer)
}

/// How old the state is from which the current call may be answered; none if its answer must be linearizable.
pub fn staleness() -> Option<Staleness> {
    OWN_STATE.try_with(|stale| *stale).ok().flatten()
}

/// Whether the current call is answered from this replica's own state, which has all that was acknowledged before.
pub fn is_caught_up() -> bool {
    OWN_STATE.try_with(Option::is_none).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn only_the_call_that_was_let_in_is_answered_from_memory() {
        let stale = Staleness {
            index: 7,
            age: Duration::from_secs(1),
        };
        let look = async || (staleness(), is_caught_up());
        let (old, fresh, beside) =
            tokio::join!(from_memory(stale, look()), caught_up(look()), look());
        assert_eq!(old, (Some(stale), false));
        assert_eq!(fresh, (None, true));
        assert_eq!(beside, (None, false));
    }
}
