//! Waits for an event, always with a limit.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The default limit.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Time between two checks.
pub const POLL: Duration = Duration::from_millis(20);

/// Waits until `look` returns a result.
///
/// # Errors
/// There is no result within [`PATIENCE`], or `look` fails.
pub async fn until<T>(what: &str, look: impl AsyncFnMut() -> Result<Option<T>>) -> Result<T> {
    until_within(PATIENCE, what, look).await
}

/// [`until`] with another limit.
///
/// # Errors
/// There is no result in time, or `look` fails.
pub async fn until_within<T>(
    limit: Duration,
    what: &str,
    mut look: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        if let Some(found) = look().await? {
            return Ok(found);
        }
        if started.elapsed() > limit {
            bail!("waited {limit:?} in vain: {what}");
        }
        tokio::time::sleep(POLL).await;
    }
}
