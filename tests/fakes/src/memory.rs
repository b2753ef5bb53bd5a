//! The state that a test and its fakes share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;

/// How long a test waits for what it expects.
const PATIENCE: Duration = Duration::from_secs(30);

/// State from which fakes answer, and in which they note their requests. The test reads and changes it meanwhile.
pub struct Memory<S> {
    state: Arc<Mutex<S>>,
    changed: Arc<watch::Sender<()>>,
}

impl<S> Clone for Memory<S> {
    fn clone(&self) -> Self {
        Self {
            state: self.state.clone(),
            changed: self.changed.clone(),
        }
    }
}

impl<S> Memory<S> {
    /// A memory that begins with this state.
    pub fn new(state: S) -> Self {
        Self {
            state: Arc::new(Mutex::new(state)),
            changed: Arc::new(watch::Sender::new(())),
        }
    }

    /// Reads or changes the state.
    ///
    /// # Panics
    /// When an answer has panicked before.
    pub fn with<T>(&self, act: impl FnOnce(&mut S) -> T) -> T {
        let result = act(&mut self.state.lock().expect("no answer has panicked"));
        self.changed.send_replace(());
        result
    }

    /// Waits until `check` returns something from the state.
    ///
    /// # Panics
    /// When it has returned nothing after half a minute.
    pub async fn until<T>(&self, what: &str, mut check: impl FnMut(&mut S) -> Option<T>) -> T {
        let mut changed = self.changed.subscribe();
        let waiting = async {
            loop {
                let found = check(&mut self.state.lock().expect("no answer has panicked"));
                if let Some(found) = found {
                    return found;
                }
                changed.changed().await.expect("the sender is in self");
            }
        };
        tokio::time::timeout(PATIENCE, waiting)
            .await
            .unwrap_or_else(|_| panic!("waited in vain for: {what}"))
    }
}
