//! A unary response that is sent while it is produced.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::{Response, Status};

/// The largest message that gRPC libraries accept.
pub const STREAMED_BYTES_MAX: usize = (1 << 31) - 1;

/// Among the extensions of a response: the body that replaces its message.
#[derive(Clone)]
struct Streamed(Arc<Mutex<Option<Body>>>);

/// The response of a unary method whose encoded message is `first`, followed by the `rest_bytes` of `rest`. The next
/// part is polled only when the client has received most of the earlier ones. An error ends the request with that
/// status.
pub fn streamed_response<T: Default>(
    mut first: Vec<u8>,
    rest_bytes: usize,
    rest: BoxStream<'static, Result<Bytes, Status>>,
) -> Response<T> {
    // gRPC's prefix shares a frame with `first`, because the memory budget counts the first frame at once.
    let length = u32::try_from(first.len() + rest_bytes).unwrap_or(u32::MAX);
    first.splice(..0, [0].into_iter().chain(length.to_be_bytes()));
    let frames = stream::unfold(Some((rest, rest_bytes)), |state| async move {
        let (mut rest, missing) = state?;
        let status = match (rest.next().await, missing) {
            (Some(Ok(part)), missing) if part.len() <= missing => {
                let missing = missing - part.len();
                return Some((Ok(Frame::data(part)), Some((rest, missing))));
            }
            (None, 0) => Status::ok(""),
            (Some(Err(status)), _) => status,
            _ => Status::internal("the response does not have the length that was announced"),
        };
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Some((added.map(|()| Frame::trailers(trailers)), None))
    });
    let frames = stream::iter([Ok(Frame::data(Bytes::from(first)))]).chain(frames);
    let body = Body::new(StreamBody::new(frames));
    let mut response = Response::new(T::default());
    let streamed = Streamed(Arc::new(Mutex::new(Some(body))));
    response.extensions_mut().insert(streamed);
    response
}

/// Gives a response of [`streamed_response`] its body. Any other stays as it is.
pub(super) fn with_streamed_body(mut response: http::Response<Body>) -> http::Response<Body> {
    let streamed = response.extensions_mut().remove::<Streamed>();
    if let Some(body) = streamed.and_then(|streamed| streamed.0.lock().take()) {
        *response.body_mut() = body;
    }
    response
}
