//! The gRPC services of the client port, except etcd's. Most methods only call a subsystem, and are rows in a
//! [`service!`] list.

mod admin;
mod datacoord;
mod doctor;
mod keys;
mod metadata;
mod restore;
mod tools;

use std::sync::Arc;

use quorate_leadership::ApiError;
use tonic::{Request, Response, Status};

use crate::access::gate::Gate;
use crate::monitor::Monitor;
use crate::replica::Replica;
use crate::replica::host::Host;

pub use keys::describe_value;

type GrpcResult<T> = Result<Response<T>, Status>;

/// Implements every service in this directory.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) host: Arc<Host>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) monitor: Arc<Monitor>,
}

/// Implements a service. The header names the function that checks each request, and the one that converts each result.
///
/// A row `subsystem.method(Request) -> Response;` calls the subsystem's method of the same name. With `consistency` in
/// the parentheses, the method also gets the request's `Consistency`. `if check` adds a check of the replica.
/// Handwritten methods follow the rows.
macro_rules! service {
    (
        impl $service:ident, $check:ident, $respond:ident {
            $($subsystem:ident.$method:ident($request:ty $(, $consistency:ident)?) -> $response:ty $(, if $guard:ident)?;)*
        }
        $($handwritten:tt)*
    ) => {
        #[quorate_macros::grpc_service]
        impl $service for Services {
            $(async fn $method(&self, request: Request<$request>) -> GrpcResult<$response> {
                let replica = self.host.member()?;
                $($guard(replica)?;)?
                $check(replica, &request)?;
                $(let $consistency = quorate_leadership::Consistency::of(&request);)?
                let result = replica.$subsystem().$method(request.into_inner() $(, $consistency)?).await;
                $respond(result $(.map_err(|error| $consistency.client_error(error)))?)
            })*

            $($handwritten)*
        }
    };
}
use service;

/// The check for a service that accepts every request.
fn any_request<T>(_: &Replica, _: &Request<T>) -> Result<(), Status> {
    Ok(())
}

/// Converts a subsystem's result to a gRPC response or status.
fn grpc_response<T>(result: Result<T, ApiError>) -> GrpcResult<T> {
    result.map(Response::new).map_err(|error| error.to_grpc())
}
