//! A service with `#[grpc_service]` behaves as it does with `#[async_trait]`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use futures::FutureExt;
use quorate_macros::grpc_service;

#[async_trait]
trait Counter {
    type Total;

    async fn call(&self, request: &'static str) -> Result<Self::Total, String>;
    async fn wait(&self, request: Arc<()>) -> Result<(), String>;
}

#[async_trait]
trait Echo {
    async fn call(&self, request: &'static str) -> Result<&'static str, String>;
}

#[derive(Default)]
struct Server(AtomicU32);

#[grpc_service]
impl Counter for Server {
    type Total = u32;

    async fn call(&self, request: &'static str) -> Result<Self::Total, String> {
        let added: u32 = request.parse().map_err(|_| "not a number")?;
        Ok(self.0.fetch_add(added, Ordering::Relaxed) + added)
    }

    async fn wait(&self, _: Arc<()>) -> Result<(), String> {
        std::future::pending().await
    }
}

#[grpc_service]
impl Echo for Server {
    async fn call(&self, request: &'static str) -> Result<&'static str, String> {
        Ok(request)
    }
}

#[test]
fn a_handler_does_nothing_until_it_is_polled() {
    let server = Server::default();
    drop(Counter::call(&server, "5"));
    assert_eq!(Counter::call(&server, "2").now_or_never(), Some(Ok(2)));
}

#[test]
fn errors_are_converted_to_the_declared_type() {
    let response = Counter::call(&Server::default(), "five").now_or_never();
    assert_eq!(response, Some(Err("not a number".to_owned())));
}

#[test]
fn two_services_may_have_a_method_of_the_same_name() {
    let server = Server::default();
    assert_eq!(Echo::call(&server, "1").now_or_never(), Some(Ok("1")));
    assert_eq!(Counter::call(&server, "1").now_or_never(), Some(Ok(1)));
}

/// A request's extensions hold its share of the memory budget.
#[test]
fn an_ignored_request_lives_as_long_as_its_handler() {
    let (server, request) = (Server::default(), Arc::new(()));
    let mut handler = server.wait(request.clone());
    assert_eq!((&mut handler).now_or_never(), None);
    assert_eq!(Arc::strong_count(&request), 2);
    drop(handler);
    assert_eq!(Arc::strong_count(&request), 1);
}
