//! Reports quotas that are full or nearly full: as Quorate's alarms, and the quota of all keys as etcd's NOSPACE.

use std::time::Duration;

use quorate_etcd::log::answer::Answer;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::log::{NoSpace, Quota, SetAlarm};
use quorate_etcd::{EtcdRefusal, counted_bytes};
use quorate_meta::byte_text::escape;
use quorate_meta::text::bytes;
use quorate_meta::{feature, pb};
use tokio::time::Instant;

use crate::command::{decode_answer, to_command};
use crate::error::{EtcdError, EtcdResult};
use crate::server::{EtcdServer, Scope};

/// A quota counts as full for this long after it has rejected a write.
const REJECTION_MEMORY: Duration = Duration::from_secs(60);

const MANUAL: &str =
    "an operator has activated NOSPACE, so puts are rejected; run `etcdctl alarm disarm`";

/// The messages of the alarms about quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaAlarms {
    /// A quota rejects writes.
    pub full: Option<String>,
    /// Nine tenths of a quota are used.
    pub low: Option<String>,
}

/// Whether a quota, whose `used_bytes` include history if that counts, is nearly full.
pub(crate) fn is_nearly_full(quota: &Quota) -> bool {
    quota.used_bytes >= quota.limit_bytes - quota.limit_bytes / 10
}

fn describe(quota: &Quota) -> String {
    let name = match (quota.prefix.is_empty(), quota.counts_history) {
        (true, true) => "all keys and their history".to_owned(),
        (true, false) => "all keys".to_owned(),
        (false, _) => format!("the prefix {}", escape(&quota.prefix)),
    };
    format!(
        "the quota of {name} has {} of {} used",
        bytes(quota.used_bytes),
        bytes(quota.limit_bytes)
    )
}

/// Describes these quotas and the remedy; `None` if there are none.
fn advise(quotas: &[&Quota]) -> Option<String> {
    let described: Vec<String> = quotas.iter().copied().map(describe).collect();
    (!quotas.is_empty()).then(|| {
        format!(
            "{}; delete keys and compact (see `quorate keys`), or raise quorate.etcd.quotas \
             (--quota-backend-bytes)",
            described.join(", ")
        )
    })
}

/// When quotas last rejected a write.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QuotaRejections {
    by_all_keys: Option<Instant>,
    by_prefix: Option<Instant>,
}

impl QuotaRejections {
    /// Whether this quota may have rejected a write lately. A rejection does not name its prefix.
    pub(crate) fn is_recent(self, quota: &Quota) -> bool {
        let at = if quota.prefix.is_empty() {
            self.by_all_keys
        } else {
            self.by_prefix
        };
        at.is_some_and(|at| at.elapsed() < REJECTION_MEMORY)
    }
}

impl EtcdServer {
    /// The quotas that are in effect. Their `used_bytes` include history if that counts.
    ///
    /// # Errors
    /// The disk failed.
    pub fn quotas(&self) -> EtcdResult<Vec<Quota>> {
        self.read(|rows| {
            let head = quorate_etcd::head(rows)?;
            let mut quotas = quorate_etcd::quotas(rows, &head)?;
            for quota in &mut quotas {
                quota.used_bytes = counted_bytes(quota, &head);
            }
            Ok(quotas)
        })
    }

    /// Decodes the result of a client's write. If a quota has rejected it, the alarms are raised first.
    pub(crate) async fn decode_write(&self, scope: &Scope, reply: pb::Reply) -> EtcdResult<Answer> {
        let answer = decode_answer(reply);
        if let Err(EtcdError::Refused(
            refusal @ (EtcdRefusal::NoSpace | EtcdRefusal::QuotaExceeded),
        )) = answer
        {
            let alarm = self.head()?.no_space();
            if refusal == EtcdRefusal::QuotaExceeded {
                scope.quota_rejected.lock().by_prefix = Some(Instant::now());
            } else if alarm != NoSpace::Manual {
                scope.quota_rejected.lock().by_all_keys = Some(Instant::now());
            }
            if refusal == EtcdRefusal::NoSpace
                && alarm == NoSpace::None
                && let Err(error) =
                    Box::pin(self.set_no_space(NoSpace::Quota, self.node.consensus().node_id().0))
                        .await
            {
                tracing::debug!(%error, "failed to raise NOSPACE");
            }
        }
        answer
    }

    /// Raises etcd's alarm NOSPACE for a member, or clears it.
    ///
    /// # Errors
    /// A member runs an older release, or this replica does not lead.
    pub async fn set_no_space(&self, no_space: NoSpace, member: u64) -> EtcdResult<()> {
        let scope = self.scope()?;
        self.require_level(feature::ETCD_ALARMS, "etcd's alarms")?;
        let command = to_command(Change::SetAlarm(SetAlarm {
            no_space: no_space.into(),
            member,
        }));
        decode_answer(scope.propose(command, true).await?)?;
        if no_space == NoSpace::None {
            scope.quota_rejected.lock().by_all_keys = None;
        }
        Ok(())
    }

    /// The alarms about quotas, which only the leader has.
    pub fn quota_alarms(&self) -> QuotaAlarms {
        // Other alarms report a disk that cannot be read.
        let (Ok(scope), Ok(head), Ok(quotas)) = (self.scope(), self.head(), self.quotas()) else {
            return QuotaAlarms::default();
        };
        let rejections = *scope.quota_rejected.lock();
        let tightest_prefix = quotas
            .iter()
            .filter(|quota| !quota.prefix.is_empty())
            .min_by_key(|quota| quota.limit_bytes.saturating_sub(quota.used_bytes));
        let is_full = |quota: &Quota| {
            let is_of_all = quota.prefix.is_empty();
            quota.used_bytes >= quota.limit_bytes
                || (is_of_all && head.no_space() == NoSpace::Quota)
                || (rejections.is_recent(quota) && (is_of_all || Some(quota) == tightest_prefix))
        };
        let (full, mut low): (Vec<_>, Vec<_>) = quotas.iter().partition(|quota| is_full(quota));
        low.retain(|quota| is_nearly_full(quota));
        let full = match head.no_space() {
            NoSpace::Manual => Some(MANUAL.to_owned()),
            _ => advise(&full).map(|text| format!("writes are rejected: {text}")),
        };
        QuotaAlarms {
            full,
            low: advise(&low),
        }
    }
}
