//! Has the nodes keep the images that the plan wants, checks that they still do, and records what they report.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use quorate_base::time::Mono;
use quorate_model::{ImagePull, JobSpec, Slot, image::is_digest, registry::image_id};
use quorate_orchestrator::image_copies::{self, Plan, Wanted};
use quorate_state::{
    Resource as _,
    image::copies::image_key,
    pb::{ImageCopy, ImageOperation},
};
use quorate_wire::agent::{PullPurpose, relay_order::Order};

use super::Duty;
use crate::{
    agents::image_copies::held,
    relay::{copies::Progress, pull::Upcoming},
};

/// The shortest time between two plans.
const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// Planning takes at most one part in this many of a processor.
const PLAN_SHARE: u32 = 50;
/// Plans depend on the time too, so one is made this often even if nothing has changed.
const REPLAN_INTERVAL: Duration = Duration::from_secs(30);
/// How often a node is asked whether it still has an image. Someone may have pruned it.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// In a large cluster, the checks are spread so that there is this much time for each.
const TIME_PER_CHECK: Duration = Duration::from_millis(100);
/// The wait after a failure. It doubles with each further one, up to [`MAX_DOUBLINGS`] times.
const BACKOFF: Duration = Duration::from_secs(5);
const MAX_DOUBLINGS: u32 = 7;
const THROTTLED_BACKOFF: Duration = Duration::from_secs(15 * 60);
const MAX_ORDERS: usize = 32;
/// Leaves one of an engine's three download slots for tasks.
const MAX_ORDERS_PER_NODE: usize = 2;
/// The most records in one log entry.
const MAX_RECORDS: usize = 64;
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// How an order ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Kept,
    /// Kept, and no other node had the tag.
    Found,
    Failed,
    Throttled,
}

/// When a copy is looked at next.
struct Schedule {
    due: Mono,
    failures: u32,
}

struct Keeper<'a> {
    duty: &'a Duty,
    wanted: BTreeMap<String, Wanted>,
    schedules: BTreeMap<String, Schedule>,
    /// The keys of the copies that have an order, each with its node.
    busy: BTreeMap<String, u32>,
    orders: FuturesUnordered<BoxFuture<'a, (String, Outcome)>>,
}

pub(super) async fn run(duty: Duty) -> Result<(), Infallible> {
    let clock = &duty.core().clock;
    let mut applied = duty.core().node.applied();
    let mut keeper = Keeper {
        duty: &duty,
        wanted: BTreeMap::new(),
        schedules: BTreeMap::new(),
        busy: BTreeMap::new(),
        orders: FuturesUnordered::new(),
    };
    let mut pause = PLAN_INTERVAL;
    loop {
        let next_plan = async {
            clock.sleep(pause).await;
            let _unchanged = tokio::time::timeout(REPLAN_INTERVAL, applied.changed()).await;
            let began = clock.monotonic();
            let plan = plan(&duty).await;
            let took = clock.monotonic().since(began);
            tidy(&duty, &plan).await;
            (plan.wanted, took)
        };
        let (wanted, took) = tokio::select! {
            biased;
            planned = next_plan => planned,
            never = keeper.work() => match never {},
        };
        keeper.schedules.retain(|key, _| wanted.contains_key(key));
        keeper.wanted = wanted;
        pause = PLAN_INTERVAL.max(took * PLAN_SHARE);
    }
}

async fn plan(duty: &Duty) -> Plan {
    let view = duty.view();
    if view.nodes().next().is_none() {
        return Plan::default();
    }
    let now = duty.now(&view);
    tokio::task::spawn_blocking(move || image_copies::plan(&view, now)).await.unwrap_or_default()
}

/// Writes the changes that need no result from a node. What fails is in the next plan again.
async fn tidy(duty: &Duty, plan: &Plan) {
    for copies in plan.updated.chunks(MAX_RECORDS) {
        duty.propose(ImageOperation { put_copies: copies.to_vec(), ..Default::default() }).await;
    }
    for records in plan.unused_platforms.chunks(MAX_RECORDS) {
        duty.propose(ImageOperation { delete_platforms: records.to_vec(), ..Default::default() }).await;
    }
    let expired = &plan.expired[..plan.expired.len().min(MAX_ORDERS)];
    if !expired.is_empty() {
        let spares = expired.iter().filter(|copy| copy.spare);
        futures::future::join_all(spares.map(|copy| release(duty, copy).boxed()).collect::<Vec<_>>()).await;
        duty.propose(ImageOperation { delete_copies: expired.to_vec(), ..Default::default() }).await;
    }
}

/// If this fails, the node removes the image once it is short of space.
async fn release(duty: &Duty, copy: &ImageCopy) {
    let Some(node) = duty.node(copy.node) else { return };
    let order = Order::ReleaseImage(held(copy));
    let asked = async { duty.copies.dispatcher.open_relay(node.id, &node.name, order).await?.hear().await };
    let _unknown = tokio::time::timeout(RELEASE_TIMEOUT, asked).await;
}

/// Has the other nodes give up their copies of a tag that now names another image, so that they fetch that.
async fn drop_outdated(duty: &Duty, current: &ImageCopy) {
    let is_outdated =
        |other: &&ImageCopy| other.node != current.node && other.configuration != current.configuration;
    let outdated: Vec<ImageCopy> =
        duty.view().list(&image_key(current)).filter(is_outdated).cloned().collect();
    for copy in &outdated {
        release(duty, copy).await;
    }
    duty.propose(ImageOperation { delete_copies: outdated, ..Default::default() }).await;
}

/// If `reported` is the first copy of a tag, the other nodes have failed only because they had no source.
fn failed_searches<'a>(records: impl Iterator<Item = &'a ImageCopy>, reported: &ImageCopy) -> Vec<ImageCopy> {
    let (kept, failed): (Vec<_>, Vec<_>) = records.partition(|record| record.problem.is_empty());
    let is_first = reported.problem.is_empty() && kept.is_empty() && image_id(&reported.image).is_none();
    failed.into_iter().filter(|record| is_first && record.node != reported.node).cloned().collect()
}

impl Keeper<'_> {
    /// Gives the orders that are due, and notes how they end. Cancel safe.
    async fn work(&mut self) -> Infallible {
        let clock = &self.duty.core().clock;
        loop {
            self.give_orders(clock.monotonic());
            let until_plan = self.duty.core().node.until_tick(PLAN_INTERVAL);
            tokio::select! {
                biased;
                Some((key, outcome)) = self.orders.next() => self.note(key, outcome, clock.monotonic()),
                () = clock.sleep(until_plan) => {}
            }
        }
    }

    fn give_orders(&mut self, now: Mono) {
        let is_due = |key: &String| self.schedules.get(key).is_none_or(|schedule| schedule.due <= now);
        let mut full: BTreeSet<u32> = BTreeSet::new();
        for (key, wanted) in self.wanted.iter().filter(|(key, _)| is_due(key)) {
            let node = wanted.copy.node;
            if self.busy.len() >= MAX_ORDERS {
                return;
            }
            if self.busy.contains_key(key) || full.contains(&node) {
                continue;
            }
            if self.busy.values().filter(|busy| **busy == node).count() >= MAX_ORDERS_PER_NODE {
                full.insert(node);
                continue;
            }
            self.busy.insert(key.clone(), node);
            let key = key.clone();
            self.orders.push(keep(self.duty, wanted.clone()).map(|outcome| (key, outcome)).boxed());
        }
    }

    fn note(&mut self, key: String, outcome: Outcome, now: Mono) {
        self.busy.remove(&key);
        if outcome == Outcome::Found
            && let Some(wanted) = self.wanted.get(&key)
        {
            let image = image_key(&wanted.copy);
            self.schedules.retain(|other, _| !other.starts_with(&image));
        }
        let failures = self.schedules.get(&key).map_or(0, |schedule| schedule.failures);
        let wait = match outcome {
            Outcome::Kept | Outcome::Found => CHECK_INTERVAL.max(TIME_PER_CHECK * self.wanted.len() as u32),
            Outcome::Failed => BACKOFF * (1 << failures.min(MAX_DOUBLINGS)),
            Outcome::Throttled => THROTTLED_BACKOFF,
        };
        let failures = if matches!(outcome, Outcome::Kept | Outcome::Found) { 0 } else { failures + 1 };
        self.schedules.insert(key, Schedule { due: now.saturating_add(wait), failures });
    }
}

async fn keep(duty: &Duty, wanted: Wanted) -> Outcome {
    let Some(node) = duty.node(wanted.copy.node) else { return Outcome::Failed };
    let mut spec = JobSpec::clone(&wanted.spec);
    spec.containers.retain(|name, _| *name == wanted.container);
    // The node has no business with the job's settings yet.
    spec.containers.values_mut().for_each(|container| container.env.clear());
    let is_tag = image_id(&wanted.copy.image).is_none();
    if is_tag {
        // A registry may have another image under the tag than the tasks run.
        spec.containers.values_mut().for_each(|container| container.pull = ImagePull::Never);
    }
    let task = Upcoming { spec: Arc::new(spec), version: wanted.version, slot: Slot(0) };
    let progress = Progress::default();
    let result = tokio::select! {
        biased;
        result = duty.copies.pull(&node, &task, PullPurpose::Keep, &progress) => result.ok(),
        () = duty.loses(node.id) => None,
    };
    // A node that gave no result may still have the image.
    let Some(result) = result else { return Outcome::Failed };
    let known = duty.view().get::<ImageCopy>(&wanted.copy.key()).cloned();
    let failure = result.pull_failure;
    let copy = ImageCopy {
        configuration: Some(result.configuration).filter(|digest| is_digest(digest)).unwrap_or_default(),
        spare: result.fetched || known.as_ref().is_some_and(|known| known.spare),
        problem: failure.as_ref().map(|failure| failure.reason.clone()).unwrap_or_default(),
        ..known.clone().unwrap_or(wanted.copy)
    };
    let has_moved = |known: &ImageCopy| known.problem.is_empty() && known.configuration != copy.configuration;
    if is_tag && failure.is_none() && !result.fetched && known.as_ref().is_some_and(has_moved) {
        drop_outdated(duty, &copy).await;
    }
    let delete_copies = failed_searches(duty.view().list(&image_key(&copy)), &copy);
    let ends_search = !delete_copies.is_empty();
    let is_recorded = known.as_ref() == Some(&copy)
        || duty.propose(ImageOperation { put_copies: vec![copy], delete_copies, ..Default::default() }).await;
    match failure {
        None if is_recorded && ends_search => Outcome::Found,
        None if is_recorded => Outcome::Kept,
        Some(failure) if failure.throttled => Outcome::Throttled,
        _ => Outcome::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_copy_of_a_tag_clears_the_failures_of_other_nodes() {
        let kept = |node| ImageCopy { image: "app:1".into(), node, ..ImageCopy::default() };
        let failed = |node| ImageCopy { problem: "not on this node".into(), ..kept(node) };
        assert_eq!(failed_searches([failed(1), failed(2)].iter(), &kept(1)), [failed(2)]);
        assert!(failed_searches([kept(1), failed(2)].iter(), &kept(1)).is_empty());
        assert!(failed_searches([failed(1), failed(2)].iter(), &failed(1)).is_empty());
    }
}
