//! Counts client requests and failures by method. A forwarded request is counted on the follower, not again on the
//! leader.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

use http::HeaderMap;
use quorate_rpc::{Call, headers};
use tower::{Layer, Service};

/// The methods, by the numbers that stand for them.
static METHODS: LazyLock<Methods> = LazyLock::new(Methods::new);

struct Methods {
    names: Vec<&'static str>,
    by_name: HashMap<&'static str, MethodId>,
    by_path: HashMap<&'static str, MethodId>,
}

/// A method, as a number that only this process knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MethodId(u16);

impl Methods {
    fn new() -> Self {
        let mut all = Self {
            names: Vec::new(),
            by_name: HashMap::new(),
            by_path: HashMap::new(),
        };
        for call in Call::all() {
            // Without its package: `/etcdserverpb.KV/Put` is `KV/Put`.
            let name = call.path.rsplit('.').next().unwrap_or(call.path);
            let next = MethodId(u16::try_from(all.names.len()).unwrap_or(u16::MAX));
            let id = *all.by_name.entry(name).or_insert(next);
            if id == next {
                all.names.push(name);
            }
            all.by_path.insert(call.path, id);
        }
        all
    }
}

impl MethodId {
    /// The method with this name, if this release knows it.
    pub(crate) fn named(name: &str) -> Option<Self> {
        METHODS.by_name.get(name).copied()
    }

    /// Its name, such as `KV/Put`.
    pub(crate) fn name(self) -> &'static str {
        METHODS
            .names
            .get(usize::from(self.0))
            .copied()
            .unwrap_or("")
    }
}

#[derive(Debug, Default)]
struct Counts {
    calls: AtomicU64,
    errors: AtomicU64,
}

/// Clients' calls since this process was started.
#[derive(Debug)]
pub(crate) struct CallCounts(Vec<Counts>);

impl Default for CallCounts {
    fn default() -> Self {
        Self(METHODS.names.iter().map(|_| Counts::default()).collect())
    }
}

impl CallCounts {
    /// Calls of each method, and how many of them failed.
    pub(crate) fn sums(&self) -> Vec<(MethodId, u64, u64)> {
        let sums = (0..).zip(&self.0).map(|(id, counts)| {
            let calls = counts.calls.load(Ordering::Relaxed);
            (MethodId(id), calls, counts.errors.load(Ordering::Relaxed))
        });
        sums.collect()
    }

    /// Counts a call of the method at this path that was answered past the [layer](CountLayer).
    pub(crate) fn count(&self, path: &str, has_failed: bool) {
        if let Some(id) = METHODS.by_path.get(path) {
            self.add(*id, has_failed);
        }
    }

    fn add(&self, id: MethodId, has_failed: bool) {
        if let Some(counts) = self.0.get(usize::from(id.0)) {
            counts.calls.fetch_add(1, Ordering::Relaxed);
            let errors = u64::from(has_failed);
            counts.errors.fetch_add(errors, Ordering::Relaxed);
        }
    }
}

/// A call that is being answered. If its caller gives up before that, it has failed.
struct Pending {
    counts: Arc<CallCounts>,
    /// None: it does not count.
    id: Option<MethodId>,
}

impl Pending {
    /// `told` are the headers of the answer.
    fn end(mut self, told: &HeaderMap) {
        let Some(id) = self.id.take() else {
            return;
        };
        let has_failed = told.get("grpc-status").is_some_and(|code| code != "0");
        // Who is only told where the leader is calls there.
        if !(has_failed && told.contains_key(headers::LEADER)) {
            self.counts.add(id, has_failed);
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.counts.add(id, true);
        }
    }
}

/// The layer. It goes around the check of callers, so that refused calls count, too.
#[derive(Clone)]
pub(crate) struct CountLayer(pub(crate) Arc<CallCounts>);

impl<S> Layer<S> for CountLayer {
    type Service = Counted<S>;

    fn layer(&self, inner: S) -> Counted<S> {
        Counted {
            inner,
            counts: self.0.clone(),
        }
    }
}

/// The service of [`CountLayer`].
#[derive(Clone)]
pub(crate) struct Counted<S> {
    inner: S,
    counts: Arc<CallCounts>,
}

impl<S, B, R> Service<http::Request<B>> for Counted<S>
where
    S: Service<http::Request<B>, Response = http::Response<R>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future =
        Pin<Box<dyn Future<Output = Result<http::Response<R>, S::Error>> + Send + 'static>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let is_forwarded = request.headers().contains_key(headers::FORWARDED);
        let id = METHODS.by_path.get(request.uri().path()).copied();
        let pending = Pending {
            counts: self.counts.clone(),
            id: id.filter(|_| !is_forwarded),
        };
        let answering = self.inner.call(request);
        Box::pin(async move {
            let response = answering.await?;
            pending.end(response.headers());
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::convert::Infallible;

    use http::{Request, Response};
    use tower::ServiceExt;

    use super::*;

    const PUT: &str = "/etcdserverpb.KV/Put";

    /// Calls and errors after a call with this header, which is answered with these.
    async fn counted(
        asked: &'static str,
        told: &'static [(&'static str, &'static str)],
    ) -> (u64, u64) {
        let counts = Arc::new(CallCounts::default());
        let inner = tower::service_fn(move |_: Request<()>| async move {
            let mut answer = Response::new(());
            for (name, value) in told {
                answer.headers_mut().insert(*name, value.parse().unwrap());
            }
            Ok::<_, Infallible>(answer)
        });
        let request = Request::post(PUT).header(asked, "1").body(()).unwrap();
        let service = CountLayer(counts.clone()).layer(inner);
        service.oneshot(request).await.unwrap();
        sum_of(&counts)
    }

    fn sum_of(counts: &CallCounts) -> (u64, u64) {
        let put = MethodId::named("KV/Put").unwrap();
        assert_eq!(put.name(), "KV/Put");
        let sums = counts.sums();
        let (_, calls, errors) = sums.iter().find(|(id, ..)| *id == put).unwrap();
        (*calls, *errors)
    }

    #[tokio::test]
    async fn a_call_counts_once_wherever_it_is_answered() {
        assert_eq!(counted("any", &[]).await, (1, 0));
        assert_eq!(counted("any", &[("grpc-status", "0")]).await, (1, 0));
        assert_eq!(counted("any", &[("grpc-status", "14")]).await, (1, 1));
        assert_eq!(counted(headers::FORWARDED, &[]).await, (0, 0));
        let elsewhere = &[("grpc-status", "14"), (headers::LEADER, "a:1")];
        assert_eq!(counted(headers::REDIRECT, elsewhere).await, (0, 0));
    }

    #[test]
    fn a_call_whose_caller_gives_up_has_failed() {
        let counts = Arc::new(CallCounts::default());
        let inner = tower::service_fn(|_: Request<()>| {
            std::future::pending::<Result<Response<()>, Infallible>>()
        });
        let mut service = CountLayer(counts.clone()).layer(inner);
        drop(service.call(Request::post(PUT).body(()).unwrap()));
        assert_eq!(sum_of(&counts), (1, 1));
    }
}
