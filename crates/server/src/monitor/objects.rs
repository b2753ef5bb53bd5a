//! Periodically checks that the object store is reachable and belongs to this cluster. Otherwise, a problem would
//! surface only hours later, in garbage collection or a snapshot.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use quorate_admin::alarm::Alarm;

use super::{Host, Replica};

const INTERVAL: Duration = Duration::from_secs(30);
/// The interval while the check is failing.
const RETRY: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The prefix that is listed as a probe. It may be empty.
const PREFIX: &str = "insert_log";

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let Some(store) = replica.coordinator().objects() else {
        return std::future::pending().await;
    };
    let alarms = host.alarms();
    loop {
        let mut list = store.list(PREFIX);
        let mut first = pin!(list.next());
        let result = match tokio::time::timeout(TIMEOUT, &mut first).await {
            Ok(result) => result,
            Err(_) => {
                alarms.set(
                    Alarm::ObjectStore,
                    Some(format!("no response within {TIMEOUT:?}")),
                );
                // Keep waiting instead of retrying: every operation on a hung file system occupies a thread.
                first.await
            }
        };
        let problem = result.and_then(Result::err).map(|error| error.to_string());
        let pause = if problem.is_some() { RETRY } else { INTERVAL };
        alarms.set(Alarm::ObjectStore, problem);
        alarms.set(
            Alarm::StoreElsewhere,
            replica.coordinator().misplaced_store().await,
        );
        tokio::time::sleep(pause).await;
    }
}
