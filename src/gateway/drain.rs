//! Waits for the requests to withdrawn backends.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{Backend, evidence::Standing, pool::Pool};

pub(crate) const POLL: Duration = Duration::from_millis(5);
/// For requests to end, while other backends take the new ones.
const PATIENT: Duration = Duration::from_secs(10);
/// For ordinary requests to end, while no backend takes new requests.
const UNTIL_RESPONSE: Duration = Duration::from_secs(3);
/// For responses of unknown length to end. What takes longer is a stream.
const UNTIL_END: Duration = Duration::from_millis(250);
/// For a task that has been signalled to end its streams in its own way.
const UNTIL_DISCONNECT: Duration = Duration::from_millis(500);
/// The same for a task that has lingered, whose long grace period says that it takes its time.
const UNTIL_LATE_DISCONNECT: Duration = Duration::from_secs(3);

/// The backends that one call withdrew, with their requests in flight.
#[derive(Debug)]
pub struct Drained(pub(crate) Vec<Arc<Pool>>);

impl Drained {
    /// Whether the requests have ended. Upgraded connections do not count.
    pub fn is_done(&self) -> bool {
        !self.0.iter().any(|pool| pool.is_busy())
    }

    /// Sends the requests that wait for some of the backends to others, where that is safe. The rest may still succeed,
    /// if the path to their backend recovers.
    pub fn retry_elsewhere(&self, is_unreachable: impl Fn(Backend) -> bool) {
        self.0.iter().filter(|pool| is_unreachable(pool.backend)).for_each(|pool| pool.abandon_repeatable());
    }

    /// Takes out some of the backends.
    #[must_use]
    pub fn split_off(&mut self, is_taken: impl Fn(Backend) -> bool) -> Self {
        Self(self.0.extract_if(.., |pool| is_taken(pool.backend)).collect())
    }

    /// Waits for [`Self::is_done`], for at most ten seconds.
    pub async fn wait(&self) {
        self.wait_while(Pool::is_busy, PATIENT).await;
    }

    /// Waits for ordinary requests, but not for streams.
    pub async fn wait_briefly(&self) {
        self.wait_while(Pool::awaits_response, UNTIL_RESPONSE).await;
        self.wait_while(Pool::is_busy, UNTIL_END).await;
    }

    /// Waits for the marked ordinary requests. Those of a backend that has stopped answering are not expected to end.
    pub async fn wait_for_marked(&self) {
        let is_working =
            |pool: &Pool| pool.awaits_marked_response() && pool.evidence.standing() != Standing::Silent;
        self.wait_while(is_working, Duration::MAX).await;
    }

    /// Ends streams and upgraded connections, because many servers do not exit while one is open. A backend that is
    /// still working on an ordinary response is left alone.
    pub async fn end_streams(&self) {
        self.wait_while(Pool::awaits_response, PATIENT).await;
        let has_lingered = self.0.iter().any(|pool| pool.is_marked());
        sleep(if has_lingered { UNTIL_LATE_DISCONNECT } else { UNTIL_DISCONNECT }).await;
        self.0.iter().filter(|pool| !pool.awaits_response()).for_each(|pool| pool.disconnect());
    }

    async fn wait_while(&self, condition: fn(&Pool) -> bool, limit: Duration) {
        let ended = async {
            while self.0.iter().any(|pool| condition(pool)) {
                sleep(POLL).await;
            }
        };
        let _either = timeout(limit, ended).await;
    }
}
