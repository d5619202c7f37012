//! Lets tasks that start together share the inspection of their image, which is costly with the containerd store.
//!
//! This is not a cache. A caller gets only the result of an inspection that began after its call, so it sees every earlier change.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use bollard::models::ImageInspect;
use quorate_base::Rounds;
use quorate_base::sync::lock;

use crate::fault::Fault;

type Inspected = Result<Option<ImageInspect>, Fault>;

/// The inspections in progress, by reference.
#[derive(Debug, Default)]
pub(super) struct Inspections(Mutex<BTreeMap<String, Weak<Rounds<Inspected>>>>);

impl Inspections {
    /// Runs `inspection`, unless another caller's is recent enough.
    pub(super) async fn share(
        &self,
        reference: &str,
        inspection: impl Future<Output = Inspected>,
    ) -> Inspected {
        self.rounds(reference).join(inspection).await
    }

    fn rounds(&self, reference: &str) -> Arc<Rounds<Inspected>> {
        let mut by_reference = lock(&self.0);
        by_reference.retain(|_, rounds| rounds.strong_count() > 0);
        let rounds = by_reference.get(reference).and_then(Weak::upgrade).unwrap_or_default();
        by_reference.insert(reference.to_owned(), Arc::downgrade(&rounds));
        rounds
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    /// Returns the ID that the caller gets, if its own inspection would find `id`.
    async fn ask(inspections: &Inspections, reference: &str, id: &str) -> String {
        let inspection = async {
            tokio::task::yield_now().await;
            Ok(Some(ImageInspect { id: Some(id.to_owned()), ..ImageInspect::default() }))
        };
        inspections.share(reference, inspection).await.unwrap().unwrap().id.unwrap()
    }

    #[tokio::test]
    async fn callers_share_only_an_inspection_that_begins_after_their_call() {
        let inspections = Inspections::default();
        let calls = [("web", "a"), ("web", "b"), ("web", "c"), ("db", "d")];
        let found = join_all(calls.map(|(reference, id)| ask(&inspections, reference, id))).await;
        assert_eq!(found, ["a", "b", "b", "d"]);
        assert_eq!(ask(&inspections, "web", "e").await, "e");
    }

    #[tokio::test]
    async fn a_cancelled_caller_leaves_the_inspection_to_the_next() {
        let inspections = Inspections::default();
        let mut first = Box::pin(ask(&inspections, "web", "a"));
        let mut second = Box::pin(ask(&inspections, "web", "b"));
        assert_eq!(first.as_mut().now_or_never(), None);
        assert_eq!(second.as_mut().now_or_never(), None);
        drop(first);
        assert_eq!(second.await, "b");
    }
}
