//! Carries a follower's [`Confirmation`] from the port to the handler of its request.

use std::cell::Cell;

use quorate_rpc::forward::Confirmation;

tokio::task_local! {
    static CONFIRMATION: Cell<Option<Confirmation>>;
}

/// Runs the handler of a request that a follower has sent with `confirmation`. The handler's first read barrier may
/// use it instead of a quorum round. Later barriers, and tasks that the handler spawns, do not.
pub fn confirmed_by<F: Future>(
    confirmation: Confirmation,
    handler: F,
) -> impl Future<Output = F::Output> {
    CONFIRMATION.scope(Cell::new(Some(confirmation)), handler)
}

/// The confirmation of the current request, unless it has been used.
pub(crate) fn take_confirmation() -> Option<Confirmation> {
    CONFIRMATION.try_with(Cell::take).ok().flatten()
}
