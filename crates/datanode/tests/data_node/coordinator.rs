//! A small coordinator: hands out ids and timestamps, keeps what is saved, and misbehaves on
//! demand. Tests wait for what it has seen instead of sleeping.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Deref;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_binlog::RowSet;
use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::milvus::common::Status as Answer;
use quorate_rpc::proto::milvus::data::{
    ReportDataNodeTtMsgsRequest, SaveBinlogPathsRequest, UpdateChannelCheckpointRequest,
};
use quorate_rpc::proto::milvus::msg::{DataNodeTtMsg, MsgPosition};
use quorate_rpc::proto::quorate::node::{
    GetCoverageRequest, GetCoverageResponse, HeartbeatRequest, HeartbeatResponse, RegisterRequest,
    RegisterResponse,
};
use quorate_rpc::proto::quorate::oracle::{
    AllocIdRequest, AllocIdResponse, AllocTimestampRequest, AllocTimestampResponse,
};
use quorate_rpc::status::{self, Code};
use tonic::Status;

/// What happens to the next save.
#[derive(Clone)]
pub enum Fate {
    /// It is applied, but the answer is lost.
    AnswerLost,
    /// Refused with this code.
    Refused(Code),
}

#[derive(Default)]
pub struct Seen {
    pub registrations: Vec<RegisterRequest>,
    pub heartbeats: Vec<HeartbeatRequest>,
    /// Every attempt of a save, whatever became of it.
    pub attempts: Vec<SaveBinlogPathsRequest>,
    /// Accepted saves, each once.
    pub saves: Vec<SaveBinlogPathsRequest>,
    pub ticks: Vec<DataNodeTtMsg>,
    pub checkpoints: Vec<MsgPosition>,
    pub stored: RowSet,
    pub fates: VecDeque<Fate>,
    /// Saves are not answered at all.
    pub saves_held: bool,
    /// Heartbeats of this node id are answered with "expired".
    pub expired: Option<i64>,
    /// The roles of certificates that it sends.
    pub roles: String,
    pub next_id: i64,
    pub last_ts: u64,
}

pub struct Coordinator(Memory<Seen>);

impl Deref for Coordinator {
    type Target = Memory<Seen>;

    fn deref(&self) -> &Memory<Seen> {
        &self.0
    }
}

impl Coordinator {
    pub async fn start() -> (Coordinator, SocketAddr) {
        let seen = Memory::new(Seen {
            next_id: 1000,
            ..Seen::default()
        });
        let server = FakeServer::new(&seen)
            .on(register)
            .on(heartbeat)
            .on(save)
            .on(|seen, _: GetCoverageRequest| {
                Ok(GetCoverageResponse {
                    ranges: seen.stored.to_proto(),
                    ..Default::default()
                })
            })
            .on(|seen, request: AllocIdRequest| {
                let (first, count) = (seen.next_id, request.count.max(1));
                seen.next_id += i64::from(count);
                Ok(AllocIdResponse { first, count })
            })
            .on(|seen, _: AllocTimestampRequest| {
                let first = seen.timestamp();
                Ok(AllocTimestampResponse { first, count: 1 })
            })
            .on(|seen, request: ReportDataNodeTtMsgsRequest| {
                seen.ticks = request.msgs;
                Ok(status::ok())
            })
            .on(|seen, request: UpdateChannelCheckpointRequest| {
                seen.checkpoints.extend(request.channel_checkpoints);
                Ok(status::ok())
            });
        (Coordinator(seen), server.start().await)
    }

    pub fn timestamp(&self) -> u64 {
        self.with(Seen::timestamp)
    }
}

impl Seen {
    fn timestamp(&mut self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        self.last_ts = (self.last_ts + 1).max((now.as_millis() as u64) << 18);
        self.last_ts
    }
}

fn register(seen: &mut Seen, request: RegisterRequest) -> Result<RegisterResponse, Status> {
    seen.registrations.push(request);
    Ok(RegisterResponse {
        node_id: seen.registrations.len() as i64,
        lease_ms: 1000,
        heartbeat_interval_ms: 20,
        object_refresh_ms: 0,
        certificate_roles: seen.roles.clone(),
        certificate_limits: None,
        ..Default::default()
    })
}

fn heartbeat(seen: &mut Seen, request: HeartbeatRequest) -> Result<HeartbeatResponse, Status> {
    let is_expired = seen.expired == Some(request.node_id);
    seen.heartbeats.push(request);
    if is_expired {
        return Err(status::to_grpc(
            Code::NodeNotFound,
            "the node's lease expired",
        ));
    }
    Ok(HeartbeatResponse {
        certificate_roles: seen.roles.clone(),
        certificate_limits: None,
    })
}

fn save(seen: &mut Seen, request: SaveBinlogPathsRequest) -> Result<Answer, Status> {
    seen.attempts.push(request.clone());
    if seen.saves_held {
        return Err(Status::unavailable("held by the test"));
    }
    let fate = seen.fates.pop_front();
    if let Some(Fate::Refused(code)) = fate {
        return Ok(status::fail(code, "refused by the test"));
    }
    if !seen.saves.contains(&request) {
        for range in &request.row_ranges {
            let new = seen.stored.insert(&range.stream, range.from, range.to);
            assert_eq!(new, range.to - range.from, "rows saved twice");
        }
        seen.saves.push(request);
    }
    match fate {
        Some(Fate::AnswerLost) => Err(Status::unavailable("lost by the test")),
        _ => Ok(status::ok()),
    }
}
