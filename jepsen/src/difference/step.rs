//! One request of a sequence, as a new store would get it.

use std::fmt;

use prost::Message;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use quorate_rpc::proto::method;

/// The watch stream's only method.
pub const WATCH: &str = "Watch/Watch";

/// A request to an empty store whose revision is 1.
#[derive(Clone, Debug)]
pub struct Step {
    /// `KV/Range`, …
    pub method: &'static str,
    /// The request, or a message for a watch stream.
    pub request: DynamicMessage,
    /// Index of the watch stream, if it is a message for one.
    pub stream: usize,
}

impl Step {
    /// A call with one answer.
    pub fn call(method: &'static str, request: &impl Message) -> Self {
        Self::on(0, method, request)
    }

    /// A message for a watch stream.
    pub fn watch(stream: usize, request: &impl Message) -> Self {
        Self::on(stream, WATCH, request)
    }

    fn on(stream: usize, method: &'static str, request: &impl Message) -> Self {
        let mut message = DynamicMessage::new(descriptor(method).input());
        let copied = message.transcode_from(request);
        copied.expect("a message is read back as it was written");
        Self {
            method,
            request: message,
            stream,
        }
    }

    /// Whether it is this message for a watch stream: `create_request`, `cancel_request`, `progress_request`.
    pub fn is_watch(&self, kind: &str) -> bool {
        self.method == WATCH && self.request.has_field_by_name(kind)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.method)?;
        if self.method == WATCH {
            write!(f, "on stream {} ", self.stream)?;
        }
        write!(f, "{}", self.request)
    }
}

/// The method `Service/Name` of etcd's API.
pub fn descriptor(name: &str) -> MethodDescriptor {
    method(&path(name)).expect("the protocol has etcd's API")
}

/// The path of the method `Service/Name`.
pub fn path(name: &str) -> String {
    let package = match name.split_once('/') {
        Some(("Lock", _)) => "v3lockpb",
        Some(("Election", _)) => "v3electionpb",
        _ => "etcdserverpb",
    };
    format!("/{package}.{name}")
}
