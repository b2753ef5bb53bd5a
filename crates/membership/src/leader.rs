//! The leader's loop. It executes one step at a time, so each is planned on the result of the last. A request that
//! waits, for a probe or a member, does not hold up the others.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use quorate_leadership::{Epoch, Loops, Subsystem};
use quorate_meta::command::Command;
use quorate_meta::{feature, pb};
use quorate_raft_store::MemberId;
use quorate_replica::consensus::MembershipChange;
use quorate_replica::links::RepeatedLog;
use quorate_rpc::proto::quorate::peer::JoinRequest;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::error::{ChangeError, Result};
use crate::peers::Probe;
use crate::plan::{Halt, Observed, Request, Step, implied, next_step};
use crate::roster::{Entry, Phase, Roster};
use crate::subsystem::{
    CATCH_UP_TIMEOUT, Membership, MembershipAlarms, Outcome, POLL_INTERVAL, QUEUE_MAX, Reply,
};

/// Time between two rounds while no attempt is in progress, and between two attempts at an implied request.
const INTERVAL: Duration = Duration::from_millis(150);
/// An attempt that other steps have delayed for this long starts over, because its observations are outdated.
const ATTEMPT_MAX: Duration = Duration::from_secs(6);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The alarm is raised if a member takes longer to respond at its announced address, or to catch up.
const CONNECT_MAX: Duration = Duration::from_secs(15);
const PROMOTE_MAX: Duration = Duration::from_secs(600);

/// A request that is not finished.
struct Task {
    request: Request,
    /// Without one, the request is repeated as long as the roster implies it.
    reply: Option<Reply>,
    created: Instant,
    attempt: Option<Attempt>,
    /// When the last attempt ended, and its error.
    last: Option<(Instant, Option<ChangeError>)>,
    log: RepeatedLog,
}

struct Attempt {
    began: Instant,
    mark: u64,
    last_index: u64,
    probing: Option<AbortOnDropHandle<(String, Result<Probe>)>>,
    probe: Option<(String, Result<Probe>)>,
}

impl Task {
    fn new(request: Request, reply: Option<Reply>) -> Self {
        Self {
            request,
            reply,
            created: Instant::now(),
            attempt: None,
            last: None,
            log: RepeatedLog::default(),
        }
    }

    fn end_attempt(&mut self, result: Result<Outcome>) {
        self.attempt = None;
        self.last = Some((Instant::now(), result.as_ref().err().cloned()));
        match (self.reply.take(), result) {
            // The sender may have stopped waiting.
            (Some(reply), result) => drop(reply.send(result)),
            (None, Err(error)) if self.log.is_due("") => {
                tracing::info!(request = ?self.request, "a member change is waiting: {error}");
            }
            _ => {}
        }
    }
}

fn alarms_of(tasks: &[Task]) -> MembershipAlarms {
    let mut alarms = MembershipAlarms::default();
    for task in tasks {
        let Some((_, Some(error))) = &task.last else {
            continue;
        };
        match (&task.request, task.created.elapsed()) {
            (Request::Replace(id), _) if matches!(error, ChangeError::NotReplaced(_)) => {
                let text = format!("replica {id}: {error}. `quorate member apply` replaces it");
                alarms.not_replaced.push(text);
            }
            (Request::Connect(id), age) if age > CONNECT_MAX => {
                let text = format!("replica {id} was added or moved, but {error}");
                alarms.pending.push(text);
            }
            (Request::Promote(_), age) if age > PROMOTE_MAX => {
                alarms.pending.push(error.to_string())
            }
            _ => {}
        }
    }
    alarms
}

impl Subsystem for Membership {
    fn begin_epoch(self: Arc<Self>, epoch: &Arc<Epoch>, loops: &mut Loops) {
        loops.add("membership", &self, epoch, run);
    }
}

async fn run(members: Arc<Membership>, epoch: Arc<Epoch>) {
    let (sender, mut queue) = mpsc::channel(QUEUE_MAX);
    *members.queue.lock() = sender;
    let mut tasks: Vec<Task> = Vec::new();
    loop {
        let level = members.node.state().feature_level();
        let mut new = implied(&members.roster(), level, members.settings);
        tasks.retain(|task| match &task.reply {
            Some(reply) => !reply.is_closed(),
            None => new.extract_if(.., |it| *it == task.request).count() > 0,
        });
        tasks.extend(new.into_iter().map(|request| Task::new(request, None)));
        *members.alarms.lock() = alarms_of(&tasks);
        let mut pause = INTERVAL;
        for task in &mut tasks {
            if matches!(task.last, Some((at, _)) if at.elapsed() < INTERVAL) {
                continue;
            }
            pause = POLL_INTERVAL;
            let advancing = members.advance(&epoch, task);
            let advanced = epoch.cancel.run_until_cancelled(advancing).await;
            match advanced.map(Result::transpose) {
                Some(Some(result)) => task.end_attempt(result),
                Some(None) => {}
                None => return,
            }
        }
        let has_room = tasks.iter().filter(|it| it.reply.is_some()).count() < QUEUE_MAX;
        tokio::select! {
            biased;
            Some((request, reply)) = queue.recv(), if has_room => tasks.push(Task::new(request, Some(reply))),
            () = epoch.cancel.cancelled() => break,
            () = sleep(pause) => {}
        }
    }
    // No step is in progress, so the next leader can be asked.
    for reply in tasks.into_iter().filter_map(|it| it.reply) {
        let _ = reply.send(Err(members.node.not_leading().into()));
    }
}

impl Membership {
    /// Observes, plans and executes at most one step. Returns `None` if the request is not finished.
    async fn advance(&self, epoch: &Epoch, task: &mut Task) -> Result<Option<Outcome>> {
        epoch.check_lease()?;
        let consensus = self.node.consensus();
        task.attempt.take_if(|it| it.began.elapsed() > ATTEMPT_MAX);
        let attempt = task.attempt.get_or_insert_with(|| Attempt {
            began: Instant::now(),
            mark: consensus.poll_members(),
            last_index: consensus.last_log().1,
            probing: None,
            probe: None,
        });
        if let Some(probing) = &mut attempt.probing {
            let Some(probe) = probing.now_or_never() else {
                return Ok(None);
            };
            (attempt.probing, attempt.probe) = (None, probe.ok());
        }
        let view = consensus.membership_view_since(attempt.mark)?;
        let roster = self.roster();
        let matched = |id: &MemberId| consensus.progress(*id).0;
        let started = view.members.into_keys().filter(|id| matched(id) > 0);
        let observed = Observed {
            leader: consensus.node_id(),
            is_changing: view.changing,
            up: view.up.iter().map(|id| (*id, matched(id))).collect(),
            started: started.collect(),
            last_index: attempt.last_index,
            probe: attempt.probe.clone(),
            now: epoch.clock.stamp(),
            feature_level: self.node.state().feature_level(),
            settings: self.settings,
        };
        match next_step(&roster, &observed, &task.request) {
            Ok(step) => {
                task.attempt = None;
                self.execute(epoch, &roster, step).await
            }
            Err(Halt::Probe(address)) => {
                let peers = self.peers.clone();
                let probing = async move { (address.clone(), peers.hello(&address).await) };
                attempt.probing = Some(AbortOnDropHandle::new(tokio::spawn(probing)));
                Ok(None)
            }
            Err(Halt::Wait(_)) if attempt.began.elapsed() < CATCH_UP_TIMEOUT => Ok(None),
            Err(Halt::Wait(error) | Halt::Reject(error)) => Err(error),
        }
    }

    async fn execute(&self, epoch: &Epoch, roster: &Roster, step: Step) -> Result<Option<Outcome>> {
        match step {
            Step::Done(id) => return Ok(Some(Outcome::Done(id))),
            Step::HandOver(id) => return Ok(Some(Outcome::HandOver(id))),
            Step::Change(id, change) => return self.change(id, change).await,
            Step::Admit(id, mut new) => {
                new.id = match id {
                    Some(id) => id,
                    None => MemberId(epoch.alloc_ids(1).await?.unsigned_abs()),
                };
                if id.is_none() && new.phase() != Phase::Announced {
                    self.invite(epoch, new.id, &new.member.peer_addr).await?;
                }
                // The attributes come first, so that any later leader knows whether to promote the learner. They also
                // need a quorum of the old voters, while a replacement needs only one of the remaining voters.
                self.publish(epoch, roster, Some(&new)).await?;
                let change = match new.row.replaces {
                    0 => MembershipChange::AddLearner(new.id, new.member),
                    lost => MembershipChange::Replace(MemberId(lost), new.id, new.member),
                };
                return self.change(new.id, change).await;
            }
            Step::Invite(id, address) => self.invite(epoch, id, &address).await?,
            Step::Publish(changed) => self.publish(epoch, roster, changed.as_deref()).await?,
            Step::Move(id, member) => {
                let consensus = self.node.consensus();
                consensus.move_member(id, member, COMMIT_TIMEOUT).await?;
                tracing::info!(node = id.0, "member addresses updated");
            }
            Step::RaiseLevel(level) => {
                let command = Command::RaiseFeatureLevel(pb::RaiseFeatureLevel {
                    level,
                    epoch_id: quorate_replica::consensus::new_epoch_id(),
                });
                epoch.propose_fenced(command).await?;
                tracing::info!(level, "feature level raised; older releases cannot join");
            }
        }
        Ok(None)
    }

    async fn change(&self, id: MemberId, change: MembershipChange) -> Result<Option<Outcome>> {
        let what = format!("{change:?}");
        let consensus = self.node.consensus();
        consensus.change_members(change, COMMIT_TIMEOUT).await?;
        tracing::info!(change = what, "members changed");
        Ok(Some(Outcome::Done(id)))
    }

    async fn invite(&self, epoch: &Epoch, id: MemberId, address: &str) -> Result<()> {
        // Under a later leader, another data directory may have this ID already.
        epoch.confirm().await?;
        let request = JoinRequest {
            cluster_id: self.node.consensus().cluster_id(),
            node_id: id.0,
            feature_level: self.node.state().feature_level(),
        };
        self.peers.join(address, request).await
    }

    /// Stores the members' attributes, even while disks are nearly full.
    async fn publish(&self, epoch: &Epoch, roster: &Roster, changed: Option<&Entry>) -> Result<()> {
        if self.node.state().feature_level() >= feature::MEMBER_ATTRIBUTES {
            let members = roster.rows(changed);
            let members = Some(pb::MembersRow { members });
            let command = Command::PublishMembers(pb::PublishMembers { members });
            epoch.propose_fenced_essential(command).await?;
        }
        Ok(())
    }
}
