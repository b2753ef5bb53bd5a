//! Garbage retention per collection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_meta::plan::gc::GcPolicy;
use quorate_meta::{CollectionId, State};

use crate::coordinator::Coordinator;
use crate::leader::Scope;
use crate::settings::Settings;

/// Tolerances of each collection. Recent short jumps of the clock are added, for ages that were taken before this value
/// was made. Long jumps are no part of agreed time until they are confirmed.
pub(crate) struct GcPolicies<'a> {
    scope: &'a Scope,
    settings: Arc<Settings>,
    /// How far back the backup promises files. No tolerance is shorter.
    backup_ms: u64,
    /// A cache, because segments are many and collections few.
    known: BTreeMap<CollectionId, GcPolicy>,
}

impl<'a> GcPolicies<'a> {
    pub(crate) fn new(coordinator: &Coordinator, scope: &'a Scope) -> Self {
        let since_ms = coordinator
            .objects()
            .and((coordinator.retention)().files_since_ms);
        Self {
            scope,
            settings: coordinator.settings(),
            backup_ms: since_ms.map_or(0, |ms| coordinator.node.clocks_ms().saturating_sub(ms)),
            known: BTreeMap::new(),
        }
    }

    /// How long the garbage of a collection is kept.
    pub(crate) fn policy(&mut self, state: &State, collection: CollectionId) -> GcPolicy {
        let clock = &self.scope.clock;
        let surely = |ms: u64| ms.saturating_add(clock.jumped_ms(Duration::from_millis(ms)));
        *self.known.entry(collection).or_insert_with(|| {
            let policy = self.settings.policy.plan.of(state, collection).gc;
            GcPolicy {
                drop_tolerance_ms: surely(policy.drop_tolerance_ms.max(self.backup_ms)),
                condemn_grace_ms: surely(policy.condemn_grace_ms),
            }
        })
    }
}
