//! Annotations: a linearizable register per key.

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency;
use quorate_leadership::{ApiError, Result};
use quorate_leadership::{Epoch, ResponseBudget};
use quorate_meta::command::Command;
use quorate_meta::pb::{self, compare_and_set_annotation};
use quorate_rpc::proto::quorate::meta::{
    Annotation, CompareAndSetRequest, CompareAndSetResponse, GetRequest, GetResponse, ListRequest,
    ListResponse, PutRequest, PutResponse, compare_and_set_request,
};
use quorate_runtime::millis;
use tokio::sync::Notify;

use crate::admin::Admin;

/// The minimum length of a request token, so that two clients never pick the same one.
const TOKEN_BYTES_MIN: usize = 16;
const PAGE_DEFAULT: u32 = 1000;
const PAGE_MAX: u32 = 10_000;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

fn check_token(token: &[u8]) -> Result<()> {
    if !token.is_empty() && token.len() < TOKEN_BYTES_MIN {
        return Err(ApiError::Invalid(format!(
            "a request token must be empty or at least {TOKEN_BYTES_MIN} bytes long"
        )));
    }
    Ok(())
}

fn to_annotation(row: &pb::Annotation) -> Annotation {
    Annotation {
        key: row.key.clone(),
        value: row.value.to_vec(),
        revision: row.revision,
    }
}

impl Admin {
    fn token_expiry(&self, epoch: &Epoch) -> u64 {
        let ttl = millis(self.settings.load().request_token_ttl);
        epoch.clock.stamp().plus_ms(ttl).0
    }

    /// Sets a key.
    ///
    /// # Errors
    /// The key or value is invalid, there are too many annotations, or this replica is not the leader.
    pub async fn put(&self, request: PutRequest) -> Result<PutResponse> {
        let epoch = self.node.epoch()?;
        check_token(&request.token)?;
        let reply = epoch
            .propose_unfenced(Command::PutAnnotation(pb::PutAnnotation {
                key: request.key,
                value: request.value.to_vec().into(),
                token: request.token.to_vec().into(),
                token_expires_at: self.token_expiry(&epoch),
            }))
            .await?;
        Ok(PutResponse {
            revision: reply.revision,
        })
    }

    /// Reads a key with the given consistency.
    ///
    /// # Errors
    /// The read needs the leader, and this replica is not the leader.
    pub async fn get(&self, request: GetRequest, consistency: Consistency) -> Result<GetResponse> {
        let state = self.node.read(consistency).await?;
        Ok(GetResponse {
            annotation: state.annotation(&request.key).map(|row| to_annotation(row)),
        })
    }

    /// Sets or deletes a key if it has the expected revision or value.
    ///
    /// # Errors
    /// The key or value is invalid, the request has no condition, or this replica is not the leader.
    pub async fn compare_and_set(
        &self,
        request: CompareAndSetRequest,
    ) -> Result<CompareAndSetResponse> {
        use compare_and_set_annotation::Expected as Stored;
        use compare_and_set_request::Expected as Requested;
        let epoch = self.node.epoch()?;
        check_token(&request.token)?;
        let reply = epoch
            .propose_unfenced(Command::CompareAndSetAnnotation(
                pb::CompareAndSetAnnotation {
                    key: request.key,
                    expected: request.expected.map(|expected| match expected {
                        Requested::Revision(revision) => Stored::Revision(revision),
                        Requested::Value(value) => Stored::Value(value.to_vec().into()),
                    }),
                    new_value: request.new_value.map(|value| value.to_vec().into()),
                    token: request.token.to_vec().into(),
                    token_expires_at: self.token_expiry(&epoch),
                },
            ))
            .await?;
        Ok(CompareAndSetResponse {
            swapped: reply.swapped,
            current: reply.annotation.as_ref().map(to_annotation),
        })
    }

    /// Lists one page of the keys with a prefix, in key order. The page ends early at the response size limit.
    ///
    /// # Errors
    /// The read needs the leader, and this replica is not the leader.
    pub async fn list(
        &self,
        request: ListRequest,
        consistency: Consistency,
    ) -> Result<ListResponse> {
        let limit = match request.limit {
            0 => PAGE_DEFAULT,
            limit => limit.min(PAGE_MAX),
        } as usize;
        let state = self.node.read(consistency).await?;
        let mut budget = ResponseBudget::of_part("");
        let mut response = ListResponse::default();
        for row in state.annotations(&request.prefix, &request.after) {
            let annotation = to_annotation(row);
            if response.annotations.len() == limit || !budget.fits(&annotation) {
                response.more = true;
                break;
            }
            response.annotations.push(annotation);
        }
        Ok(response)
    }
}

/// Removes expired request tokens until the epoch ends.
pub(crate) async fn expire_tokens(admin: Arc<Admin>, epoch: Arc<Epoch>) {
    let never = Notify::new();
    while epoch.next_round(&never, EXPIRY_INTERVAL).await {
        // A leader whose wall clock is ahead would otherwise remove its predecessor's tokens at once, and a retried
        // request would take effect twice.
        if epoch.clock.even_for() < admin.settings.load().request_token_ttl {
            continue;
        }
        let now = epoch.clock.stamp();
        while admin.node.state().has_expired_tokens(now) {
            let command = Command::ExpireTokens(pb::ExpireTokens {});
            if let Err(error) = epoch.propose_fenced_at(now, command).await {
                tracing::info!(%error, "failed to remove expired request tokens; will retry");
                break;
            }
        }
    }
}
