//! Writes at a steady rate, and how long they took.

use anyhow::Result;
use quorate_rpc::proto::quorate::meta::PutRequest;
use quorate_rpc::proto::quorate::meta::meta_client::MetaClient;
use quorate_rpc::{Client, Retry};

use super::super::callers::Caller;
use super::super::paced::Paced;

/// Writers, and so the most writes in flight.
const WRITERS: usize = 16;
const VALUE_BYTES: usize = 300;

/// Writers that are at work until they are stopped.
pub(super) struct Writers(Paced);

impl Writers {
    /// Starts writers that together make `rate` writes a second.
    pub(super) fn start(clients: &[Client], rate: u32) -> Self {
        let writers = clients.iter().cycle().take(WRITERS).enumerate();
        let writers = writers.map(|(number, client)| Writer {
            client: client.clone(),
            request: PutRequest {
                key: format!("bench/{number}"),
                value: vec![b'x'; VALUE_BYTES],
                ..Default::default()
            },
        });
        Self(Paced::start(writers.collect(), rate))
    }

    /// Stops the writers and returns the P99 of their writes in milliseconds. Fails if a write failed.
    pub(super) async fn stop(self) -> Result<f64> {
        Ok(self.0.stop().await?.ms(0.99))
    }
}

struct Writer {
    client: Client,
    request: PutRequest,
}

impl Caller for Writer {
    async fn call(&mut self, _turn: usize) -> Result<()> {
        self.client
            .call(Retry::Idempotent, |leader| {
                let request = self.request.clone();
                async move { MetaClient::new(leader).put(request).await }
            })
            .await?;
        Ok(())
    }
}
