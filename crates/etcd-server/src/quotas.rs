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

impl Scope {
    pub(crate) fn has_rejected_lately(&self) -> bool {
        self.quota_rejected
            .lock()
            .is_some_and(|at| at.elapsed() < REJECTION_MEMORY)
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
            if alarm != NoSpace::Manual {
                *scope.quota_rejected.lock() = Some(Instant::now());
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
            *scope.quota_rejected.lock() = None;
        }
        Ok(())
    }

    /// The alarms about quotas, which only the leader has.
    pub fn quota_alarms(&self) -> QuotaAlarms {
        // Other alarms report a disk that cannot be read.
        let (Ok(scope), Ok(head), Ok(quotas)) = (self.scope(), self.head(), self.quotas()) else {
            return QuotaAlarms::default();
        };
        let mut listed: Vec<&Quota> = quotas
            .iter()
            .filter(|quota| is_nearly_full(quota))
            .collect();
        let is_full = scope.has_rejected_lately()
            || head.no_space() == NoSpace::Quota
            || listed
                .iter()
                .any(|quota| quota.used_bytes >= quota.limit_bytes);
        if is_full && listed.is_empty() {
            listed.extend(
                quotas
                    .iter()
                    .min_by_key(|quota| quota.limit_bytes.saturating_sub(quota.used_bytes)),
            );
        }
        let text = (!listed.is_empty()).then(|| {
            let listed: Vec<String> = listed.into_iter().map(describe).collect();
            format!(
                "{}; delete keys and compact (see `quorate keys`), or raise quorate.etcd.quotas",
                listed.join(", ")
            )
        });
        match head.no_space() {
            NoSpace::Manual => QuotaAlarms {
                full: Some(
                    "an operator has activated NOSPACE, so puts are rejected; run `etcdctl alarm \
                     disarm`"
                        .into(),
                ),
                low: text,
            },
            _ if is_full => QuotaAlarms {
                full: text.map(|text| format!("writes were rejected: {text}")),
                low: None,
            },
            _ => QuotaAlarms {
                full: None,
                low: text,
            },
        }
    }
}
