//! Offers each storage class for as long as its file system is mounted.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::Clock;
use quorate_base::tasks::spawn_thread;
use quorate_runtime::within;
use quorate_wire::common::StorageOffer;
use tokio::sync::oneshot;

use super::class_dir::{ClassDir, Location};
use super::classes::{self, Classes};
use super::{StorageClass, Volumes};
use crate::config::DockerConfig;

/// How often the mounts are checked, and how long a file system may take to respond.
const INTERVAL: Duration = Duration::from_secs(5);

/// By class, the offer or why there is none. A class is absent until its first check.
pub(super) type Offers = BTreeMap<String, Result<StorageOffer, String>>;

/// Checks each class that has a directory, and returns its name with that directory or with the obstacle. Blocks.
#[must_use]
pub fn check_classes(docker: &DockerConfig, data_dir: &Path) -> Vec<(String, Result<String, String>)> {
    let root = docker.in_data_dir(data_dir).volumes_dir.unwrap_or_default();
    let classes = Classes::new(root, data_dir, docker.storage.clone());
    let check = |(name, class): (&String, &StorageClass)| {
        let dir = classes.dir(class)?;
        Some((name.clone(), dir.check().map(|()| dir.path.display().to_string())))
    };
    classes.all.iter().filter_map(check).collect()
}

impl Volumes {
    /// Keeps the offers current until cancelled.
    pub(super) async fn follow_mounts(&self, clock: &Clock) {
        join_all(self.classes.all.iter().map(|(name, class)| self.follow_class(name, class, clock))).await;
    }

    async fn follow_class(&self, name: &str, class: &StorageClass, clock: &Clock) {
        let Some(dir) = self.classes.dir(class) else {
            return self.publish(name, Ok(classes::offer(class, &self.root, self.taken_bytes(name))));
        };
        let mut location: Option<Location> = None;
        loop {
            if !location.as_ref().is_some_and(Location::is_current) {
                let mut probe = std::pin::pin!(probe(dir.clone(), class.clone(), self.taken_bytes(name)));
                let found = match within(clock, INTERVAL, &mut probe).await {
                    Some(found) => found,
                    None => {
                        self.publish(name, Err(format!("{} does not respond", dir.path.display())));
                        probe.await
                    }
                };
                self.publish(name, found.as_ref().map(|(_, offer)| offer.clone()).map_err(String::clone));
                location = found.ok().map(|(location, _)| location);
            }
            clock.sleep(INTERVAL).await;
        }
    }

    fn taken_bytes(&self, class: &str) -> u64 {
        self.held
            .borrow()
            .values()
            .filter(|held| held.volume.class == class)
            .map(|held| held.image_bytes)
            .sum()
    }

    fn publish(&self, class: &str, offer: Result<StorageOffer, String>) {
        self.offers.send_if_modified(|all| {
            let before = all.insert(class.to_owned(), offer.clone());
            match (&before, &offer) {
                (Some(before), _) if *before == offer => return false,
                (_, Err(reason)) => tracing::warn!(class, reason, "the storage class is not offered"),
                (Some(Err(_)), Ok(_)) => tracing::info!(class, "the storage class is offered again"),
                (_, Ok(_)) => {}
            }
            true
        });
    }

    /// Whether the class is declared and not offered.
    pub(super) fn is_withheld(&self, class: &str) -> bool {
        self.offers.borrow().get(class).is_some_and(Result::is_err)
    }
}

/// Uses a thread of its own, because a hung file system on one of the runtime's would keep the process from exiting.
async fn probe(dir: ClassDir, class: StorageClass, taken: u64) -> Result<(Location, StorageOffer), String> {
    let (reply, response) = oneshot::channel();
    let work = move || {
        drop(reply.send(dir.locate().map(|location| (location, classes::offer(&class, &dir.path, taken)))))
    };
    spawn_thread("quorate-mounts", work).map_err(|error| format!("cannot start a thread: {error}"))?;
    response.await.map_err(|_| "the check of its directory failed".to_owned())?
}
