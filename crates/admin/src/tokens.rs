//! Creates, lists and revokes access tokens. The secret is returned only once, on creation.

use quorate_leadership::Consistency::{self, Linearizable};
use quorate_leadership::{ApiError, Result};
use quorate_meta::command::Command;
use quorate_meta::text::hex;
use quorate_meta::{State, Ts, pb};
use quorate_replica::machine::tokens::{hash, role_of, to_row};
use quorate_rpc::Role;
use quorate_rpc::access::bound_to;
use quorate_rpc::proto::quorate::admin::{
    CreateTokenRequest, CreateTokenResponse, ListTokensRequest, ListTokensResponse,
    RevokeTokenRequest, RevokeTokenResponse, Token,
};

use crate::admin::Admin;
use crate::audit::trail_text;

/// The maximum lifetime of a token.
pub const TOKEN_SECONDS_MAX: u64 = 10 * 366 * 24 * 3600;
/// Lets people and secret scanners recognize a token.
const PREFIX: &str = "quorate_";

fn to_token(state: &State, row: &pb::AccessTokenRow, now: Ts) -> Token {
    let created_at = state.wall_time(Ts(row.created_at));
    Token {
        id: row.id,
        name: row.name.clone(),
        role: role_of(row).map_or_else(String::new, |role| role.name().into()),
        created_by: row.created_by.clone(),
        created_at: created_at.0,
        expires_at: created_at
            .0
            .saturating_add(row.expires_at.saturating_sub(row.created_at)),
        expired: state.has_ended(row, now),
        key_prefixes: row.key_prefixes.clone(),
    }
}

/// Finds the token that a request specifies by ID or by name.
fn lookup<'a>(state: &'a State, request: &RevokeTokenRequest) -> Result<&'a pb::AccessTokenRow> {
    let (found, asked) = match (request.id, request.name.as_str()) {
        (0, "") => return Err(ApiError::Invalid("specify a token by ID or name".into())),
        (0, name) => {
            let found = state.access_tokens().find(|row| row.name == name);
            (found, trail_text(name))
        }
        (id, "") => (state.access_token(id), id.to_string()),
        _ => {
            let problem = "specify a token by ID or by name, not both";
            return Err(ApiError::Invalid(problem.into()));
        }
    };
    found.map(|row| row.as_ref()).ok_or_else(|| {
        let text =
            format!("there is no token {asked}; `quorate tokens list` shows the existing tokens");
        ApiError::NotFound(None, text)
    })
}

impl Admin {
    /// Creates a token and records `who` as its creator.
    ///
    /// # Errors
    /// The name is invalid or taken, the lifetime is out of range, the role is unknown or cannot be restricted to key
    /// prefixes, there are too many tokens, or this replica is not the leader.
    pub async fn create_token(
        &self,
        who: &str,
        request: CreateTokenRequest,
    ) -> Result<CreateTokenResponse> {
        let epoch = self.node.epoch()?;
        let role: Role = request.role.parse().map_err(ApiError::Invalid)?;
        let keys = bound_to(role, request.key_prefixes).map_err(ApiError::Invalid)?;
        let name = request.name;
        if name.trim() != name || name.chars().any(char::is_control) {
            return Err(ApiError::Invalid(
                "a token name must be a single line without leading or trailing spaces".into(),
            ));
        }
        let seconds = request.expires_seconds;
        if !(1..=TOKEN_SECONDS_MAX).contains(&seconds) {
            return Err(ApiError::Invalid(format!(
                "a token's lifetime must be 1 to {TOKEN_SECONDS_MAX} seconds, not {seconds}"
            )));
        }
        let id = epoch.alloc_ids(1).await?;
        let secret = format!("{PREFIX}{}", hex(&rand::random::<[u8; 32]>()));
        let now = epoch.clock.stamp();
        let row = pb::CreateAccessToken {
            id,
            name,
            role: to_row(role).into(),
            hash: hash(&secret).to_vec().into(),
            created_by: trail_text(who),
            expires_at: now.plus_ms(seconds * 1000).0,
            key_prefixes: keys.prefixes().to_vec(),
        };
        epoch
            .propose_unfenced(Command::CreateAccessToken(row.clone()))
            .await?;
        let created_at = self.node.state().wall_time(now);
        let token = Token {
            id,
            name: row.name,
            role: role.name().into(),
            created_by: row.created_by,
            created_at: created_at.0,
            expires_at: created_at.plus_ms(seconds * 1000).0,
            expired: false,
            key_prefixes: row.key_prefixes,
        };
        Ok(CreateTokenResponse {
            token: Some(token),
            secret,
        })
    }

    /// Deletes a token, so that clients can no longer authenticate with it.
    ///
    /// # Errors
    /// There is no such token, or this replica is not the leader.
    pub async fn revoke_token(&self, request: RevokeTokenRequest) -> Result<RevokeTokenResponse> {
        let epoch = self.node.epoch()?;
        let now = epoch.clock.stamp();
        let token = {
            let state = self.node.read(Linearizable).await?;

            to_token(&state, lookup(&state, &request)?, now)
        };
        let command = Command::RevokeAccessToken(pb::RevokeAccessToken { id: token.id });
        // Essential, because the client with this token may be the one that is filling the disks.
        epoch.propose_unfenced_essential(command).await?;
        Ok(RevokeTokenResponse {
            token: Some(token),
            confirmation: None,
        })
    }

    /// Lists the tokens in ID order, including expired ones.
    ///
    /// # Errors
    /// The read needs the leader, and this replica is not the leader.
    pub async fn list_tokens(
        &self,
        _: ListTokensRequest,
        consistency: Consistency,
    ) -> Result<ListTokensResponse> {
        let state = self.node.read(consistency).await?;
        let now = self.now(&state, consistency)?;

        let tokens = state.access_tokens().map(|row| to_token(&state, row, now));
        Ok(ListTokensResponse {
            tokens: tokens.collect(),
        })
    }
}
