//! Deduplicates retried requests.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;

use quorate_base::sync::lock;
use quorate_wire::status::ApiError;
use tokio::sync::Mutex;

/// Number of request IDs remembered.
const CAPACITY: usize = 1_000;

/// Recent request IDs, each with whether it succeeded.
#[derive(Debug, Default)]
pub(super) struct Dedup(std::sync::Mutex<VecDeque<(String, Entry)>>);

/// Locked while the request is executing.
type Entry = Arc<Mutex<bool>>;

impl Dedup {
    /// Runs `work` unless this request has already succeeded. A concurrent duplicate waits for the first attempt.
    /// An empty ID disables deduplication.
    ///
    /// # Errors
    /// Those of `work`. A failed request can be retried.
    pub(super) async fn run(
        &self,
        request: &str,
        work: impl Future<Output = Result<(), ApiError>>,
    ) -> Result<(), ApiError> {
        if request.is_empty() {
            return work.await;
        }
        let entry = self.entry(request);
        let mut done = entry.lock().await;
        if !*done {
            work.await?;
            *done = true;
        }
        Ok(())
    }

    fn entry(&self, request: &str) -> Entry {
        let mut entries = lock(&self.0);
        if let Some((_, entry)) = entries.iter().find(|(known, _)| known == request) {
            return Arc::clone(entry);
        }
        if entries.len() >= CAPACITY {
            entries.pop_front();
        }
        let entry = Entry::default();
        entries.push_back((request.to_owned(), Arc::clone(&entry)));
        entry
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use quorate_wire::status::Reason;

    use super::*;

    #[tokio::test]
    async fn a_request_is_carried_out_once_and_a_failed_one_again() {
        let dedup = Dedup::default();
        let count = AtomicU32::new(0);
        let work = |fails: bool| async move {
            if fails { Err(ApiError::new(Reason::TaskNotRunning, "not yet")) } else { Ok(()) }
        };
        let count = &count;
        let counted = |fails| async move {
            count.fetch_add(1, Ordering::Relaxed);
            work(fails).await
        };
        assert!(dedup.run("a", counted(true)).await.is_err());
        for _ in 0..3 {
            dedup.run("a", counted(false)).await.unwrap();
        }
        assert_eq!(count.load(Ordering::Relaxed), 2);
        for request in 0..=CAPACITY {
            dedup.run(&request.to_string(), counted(false)).await.unwrap();
        }
        assert_eq!(lock(&dedup.0).len(), CAPACITY);
    }

    #[tokio::test]
    async fn a_slow_request_holds_up_its_own_repetition_alone() {
        let dedup = Dedup::default();
        let count = AtomicU32::new(0);
        let (finish, finished) = tokio::sync::oneshot::channel::<()>();
        let slow = dedup.run("slow", async {
            finished.await.unwrap();
            count.fetch_add(1, Ordering::Relaxed);
            Ok(())
        });
        let again = dedup.run("slow", async {
            count.fetch_add(1, Ordering::Relaxed);
            Ok(())
        });
        let other = async {
            dedup.run("other", async { Ok(()) }).await.unwrap();
            finish.send(()).unwrap();
        };
        let (slow, again, ()) = tokio::join!(slow, again, other);
        assert!(slow.is_ok() && again.is_ok());
        assert_eq!(count.load(Ordering::Relaxed), 1);
    }
}
