//! Periodically checks that the object store is reachable and belongs to this cluster. Otherwise, a problem would
//! surface only hours later, in garbage collection or a snapshot.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use quorate_admin::alarm::Alarm;

use super::{Host, Replica};

const INTERVAL: Duration = Duration::from_secs(30);
/// Interval while it fails.
const RETRY: Duration = Duration::from_secs(5);
/// Longer silence counts as no answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The folder that is listed as a test; where nothing is stored yet it is empty.
const FOLDER: &str = "insert_log";

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let Some(store) = replica.coordinator().objects() else {
        return std::future::pending().await;
    };
    let alarms = host.alarms();
    loop {
        let mut list = store.list(FOLDER);
        let mut first = pin!(list.next());
        let answer = match tokio::time::timeout(TIMEOUT, &mut first).await {
            Ok(answer) => answer,
            Err(_) => {
                alarms.set(
                    Alarm::ObjectStore,
                    Some(format!("no response within {TIMEOUT:?}")),
                );
                // Wait for it: each call to a file system that hangs holds a thread.
                first.await
            }
        };
        let problem = answer.and_then(Result::err).map(|error| error.to_string());
        let pause = if problem.is_some() { RETRY } else { INTERVAL };
        alarms.set(Alarm::ObjectStore, problem);
        alarms.set(
            Alarm::StoreElsewhere,
            replica.coordinator().misplaced_store().await,
        );
        tokio::time::sleep(pause).await;
    }
}
