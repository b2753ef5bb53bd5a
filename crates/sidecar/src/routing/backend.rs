//! The failure detector for one address.

use quorate_rpc::sidecar::ReplicaStatus;

/// A replica that was heard within this many ticks is responsive.
const RESPONSIVE_TICKS: u32 = 2;
/// While no other replica responds, the timeout is this many times longer: a client has nowhere to go, and the cause is
/// probably a short stall of the network or of a shared host.
const ALONE_FACTOR: u32 = 10;

/// What the other addresses of the same port offer.
#[derive(Clone, Copy)]
pub(super) struct Alternatives {
    pub(super) any_responds: bool,
    pub(super) any_serves: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Serving,
    Silent,
    NotServing,
    OtherCluster,
}

pub(super) struct Backend {
    /// The probe's last response, or why it is closed.
    pub(super) probe: Result<ReplicaStatus, String>,
    /// Ticks since anything was received.
    pub(super) quiet: u32,
    /// The same, weighted by [`ALONE_FACTOR`].
    silence: u32,
    /// Ticks for which it has not served while another replica did.
    unserved: u32,
    /// `None` until there is enough evidence.
    pub(super) verdict: Option<Verdict>,
}

impl Default for Backend {
    fn default() -> Self {
        Self {
            probe: Err("no response".to_owned()),
            quiet: 0,
            silence: 0,
            unserved: 0,
            verdict: None,
        }
    }
}

impl Backend {
    pub(super) fn note_heard(&mut self) {
        (self.quiet, self.silence) = (0, 0);
    }

    pub(super) fn is_responsive(&self) -> bool {
        self.probe.is_ok() && self.quiet <= RESPONSIVE_TICKS
    }

    /// Its last status, if it belongs to this cluster.
    pub(super) fn member(&self, cluster: Option<&str>) -> Option<&ReplicaStatus> {
        self.probe
            .as_ref()
            .ok()
            .filter(|status| Some(&*status.cluster_id) == cluster)
    }

    /// Its status, if it can take a new connection.
    pub(super) fn serving(&self, cluster: Option<&str>) -> Option<&ReplicaStatus> {
        self.member(cluster)
            .filter(|status| status.is_serving && self.verdict == Some(Verdict::Serving))
    }

    /// Advances by one tick. Returns the verdict if it has changed.
    pub(super) fn tick(
        &mut self,
        cluster: Option<&str>,
        timeout_ticks: u32,
        others: Alternatives,
    ) -> Option<Verdict> {
        self.quiet = self.quiet.saturating_add(1);
        self.silence =
            self.silence
                .saturating_add(if others.any_responds { ALONE_FACTOR } else { 1 });
        let status = self.probe.as_ref().ok();
        self.unserved = match status.is_some_and(|it| !it.is_serving) && others.any_serves {
            true => self.unserved.saturating_add(1),
            false => 0,
        };
        let is_foreign = |it: &ReplicaStatus| {
            !it.cluster_id.is_empty() && cluster.is_some_and(|own| own != it.cluster_id)
        };
        let verdict = match status {
            _ if self.silence >= timeout_ticks.saturating_mul(ALONE_FACTOR) => Verdict::Silent,
            Some(status) if is_foreign(status) => Verdict::OtherCluster,
            Some(status) if status.is_serving && cluster.is_some() => Verdict::Serving,
            Some(_) if self.unserved >= timeout_ticks => Verdict::NotServing,
            _ => return None,
        };
        (self.verdict.replace(verdict) != Some(verdict)).then_some(verdict)
    }

    /// Why it takes no connections.
    pub(super) fn reason(&self, cluster: Option<&str>) -> String {
        match &self.probe {
            Err(error) => error.clone(),
            Ok(_) if !self.is_responsive() => "it does not respond".to_owned(),
            Ok(status) if status.cluster_id.is_empty() || self.member(cluster).is_some() => {
                status.health.clone()
            }
            Ok(status) => match cluster {
                None => format!("it belongs to cluster {}", status.cluster_id),
                Some(own) => format!(
                    "it belongs to cluster {}, not {own}; after a restore, restart the sidecar",
                    status.cluster_id
                ),
            },
        }
    }
}
