//! A watch of all jobs that goes from one manager to the next, and on from where it was.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_base::Rng;
use quorate_manager::sim::Replica;
use quorate_raft_tests::rules::Watched;
use quorate_wire::api::{ObjectKind, WatchRequest, WatchResponse};
use quorate_wire::status::{ApiError, Reason};
use tonic::Status;

use crate::world::World;

/// How often a watch looks whether it is over, when it hears nothing.
const LOOK: Duration = Duration::from_millis(100);

/// A watch that somebody else takes on when it is dropped.
struct Watching<'a> {
    world: &'a World,
    /// None before its snapshot is read.
    watched: Option<Watched>,
}

impl<'a> Watching<'a> {
    fn begins(world: &'a World, watched: Option<Watched>) -> Self {
        world.calls.watching.set(world.calls.watching.get() + 1);
        Self { world, watched }
    }
}

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        self.world.calls.watching.set(self.world.calls.watching.get() - 1);
        self.world.calls.watches.borrow_mut().extend(self.watched.take());
    }
}

impl Watching<'_> {
    /// Restarts the watch because its revision was compacted.
    fn ends(&mut self) {
        self.world.count("compacted watches");
        self.world.calls.ended_watches.borrow_mut().extend(self.watched.take());
    }

    fn hears(&mut self, message: WatchResponse) {
        let world = self.world;
        let index = message.revision;
        match &mut self.watched {
            _ if message.snapshot => {}
            None => self.watched = Some(Watched::from(index)),
            Some(watched) if message.bookmark => world.judge(watched.reaches(index)),
            Some(_) if message.partial => {}
            Some(watched) => {
                world.count("watched changes");
                world.judge(watched.delivers(index));
            }
        }
    }
}

/// Watches at one manager, now and then, until the world is over.
pub(crate) async fn run(world: &World, replica: &Replica, mut rng: Rng) {
    while !world.over.get() {
        let watched = world.calls.watches.borrow_mut().pop();
        if watched.is_some() {
            world.count("resumed watches");
        }
        let mut watching = Watching::begins(world, watched);
        let span = rng.duration_between(Duration::from_millis(100), Duration::from_secs(4));
        // Its end is that of the caller's patience.
        if let Ok(Err(status)) = tokio::time::timeout(span, watch(replica, &mut watching)).await {
            match ApiError::from_status(&status).reason {
                Reason::RevisionCompacted | Reason::WatchTooSlow => watching.ends(),
                _ => {}
            }
        }
        drop(watching);
        tokio::time::sleep(rng.duration_between(Duration::from_millis(5), Duration::from_millis(200))).await;
    }
}

async fn watch(replica: &Replica, watching: &mut Watching<'_>) -> Result<(), Status> {
    let request = WatchRequest {
        kinds: vec![ObjectKind::Job.into()],
        start_revision: watching.watched.as_ref().map_or(0, Watched::place),
        ..WatchRequest::default()
    };
    let mut changes = pin!(replica.watch(&request).await?);
    while !watching.world.over.get() {
        match tokio::time::timeout(LOOK, changes.next()).await {
            Ok(Some(message)) => watching.hears(message?),
            Ok(None) => break,
            Err(_quiet) => {}
        }
    }
    Ok(())
}
