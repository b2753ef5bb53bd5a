//! The loops that the leader runs.

use std::sync::Arc;

use quorate_leadership::{Epoch, Loops, Subsystem};

use crate::admin::Admin;
use crate::{annotations, checks};

impl Subsystem for Admin {
    fn begin_epoch(self: Arc<Self>, epoch: &Arc<Epoch>, loops: &mut Loops) {
        let runtime = &self.background;
        loops.add_on(runtime, "row-hashes", &self, epoch, checks::run);
        loops.add_on(
            runtime,
            "request-tokens",
            &self,
            epoch,
            annotations::expire_tokens,
        );
    }
}
