//! Requests that show whether they were admitted, and have no effect: their messages are malformed.

use std::future::poll_fn;
use std::pin::Pin;

use futures::future::join_all;
use quorate_rpc::{Call, headers};
use tonic::body::Body;
use tonic::codegen::{Body as _, Service};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{Credential, State};

/// Parts of the rejections whose codes have other uses, too.
const REJECTIONS: [&str; 4] = [
    "user name is empty",
    "cannot check credentials",
    "does not recognize the token",
    "only on its peer ports",
];

#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Admitted,
    Rejected,
    NotServed,
}

pub(super) struct Probe {
    pub(super) call: &'static Call,
    pub(super) path: String,
    /// `None` for gRPC.
    verb: Option<&'static str>,
}

impl Probe {
    fn all() -> impl Iterator<Item = Self> {
        let forms = Call::all().iter().flat_map(|call| {
            let route = call.route.map(|it| {
                (
                    Some(it.verb),
                    it.path.replace(['{', '}'], "") + "?no_such_field=1",
                )
            });
            let gateway = call
                .gateway
                .iter()
                .map(|path| (Some("POST"), format!("/v3/{path}")));
            let forms = [(None, call.path.to_owned())]
                .into_iter()
                .chain(route)
                .chain(gateway);
            forms.map(move |(verb, path)| Self { call, path, verb })
        });
        forms.chain(Call::pages().iter().map(|call| Self {
            call,
            path: call.path.to_owned(),
            verb: Some("HEAD"),
        }))
    }

    /// etcd's gateway parses a message before it is authorized, so these probes are valid, and can have an effect.
    fn is_gateway(&self) -> bool {
        self.path.starts_with("/v3/")
    }

    /// The outcome of every probe, with the error text. Empty if the port closes the connection.
    pub(super) async fn send_all(
        channel: Channel,
        credential: Credential,
        token: &str,
        state: State,
    ) -> Vec<(Self, Outcome, String)> {
        let forwards = credential == Credential::Forwarded;
        let status = Self::all()
            .find(|it| it.path.ends_with("Maintenance/Status"))
            .unwrap();
        if status.send(channel.clone(), "", false).await.is_err() {
            return Vec::new();
        }
        let is_harmless =
            |it: &Self| !it.is_gateway() || credential.may_call(it.call, state) == Some(false);
        join_all(Self::all().filter(is_harmless).map(async |probe| {
            let sent = probe.send(channel.clone(), token, forwards).await;
            let (outcome, text) = sent.unwrap_or_else(|error| panic!("{}: {error:?}", probe.path));
            (probe, outcome, text)
        }))
        .await
    }

    async fn send(
        &self,
        mut channel: Channel,
        token: &str,
        forwards: bool,
    ) -> anyhow::Result<(Outcome, String)> {
        let (kind, body) = match self.verb {
            None => ("application/grpc", "\0\0\0\0\x01\x07"),
            Some(_) if self.is_gateway() => ("application/json", "{}"),
            Some("POST") => ("application/json", "{"),
            Some(_) => ("application/json", ""),
        };
        let mut request = http::Request::builder()
            .method(self.verb.unwrap_or("POST"))
            .uri(&self.path)
            .header("content-type", kind);
        if !token.is_empty() {
            request = request.header(headers::AUTHORIZATION, format!("Bearer {token}"));
        }
        if forwards {
            request = request
                .header(headers::FORWARDED, "1")
                .header(headers::CALLER, "127.0.0.1:1 operator");
        }
        poll_fn(|cx| channel.poll_ready(cx)).await?;
        let (head, mut body) = channel
            .call(request.body(Body::new(body.to_owned()))?)
            .await?
            .into_parts();
        let status = Status::from_header_map(&head.headers);
        let mut text = status.as_ref().map_or("", Status::message).to_owned();
        if self.verb.is_some()
            && let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
        {
            text += &String::from_utf8_lossy(&frame.into_data().unwrap_or_default());
        }
        let outcome = match (head.status.as_u16(), status.map(|it| it.code())) {
            (401 | 403, _) | (_, Some(Code::Unauthenticated | Code::PermissionDenied)) => {
                Outcome::Rejected
            }
            _ if REJECTIONS.iter().any(|it| text.contains(it)) => Outcome::Rejected,
            (404, _) | (_, Some(Code::Unimplemented)) => Outcome::NotServed,
            _ => Outcome::Admitted,
        };
        Ok((outcome, format!("{} {text}", head.status)))
    }
}
