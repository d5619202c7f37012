//! What a loss does to the volumes and paths of a service.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    Node, Slot, Task,
    explain::abbreviate,
    protection::{promotion_limit, standby_interval},
    proto::moment,
    volume::is_system_path,
};
use quorate_state::{
    State,
    pb::VolumeRecord,
    volume::{
        self,
        groups::Group,
        locations::mounts,
        policies,
        standby::{Set, promotable, sets, shutdown},
    },
};

use super::{
    baseline::Service,
    gap::{ADD_PROMISE, Gap, Kind},
    impact::Aftermath,
    placement,
};
use crate::volumes::coverage;
use crate::volumes::{
    destination, first_name,
    standby::{self, Blocker, Next, Obstacle, lag, problems, warnings},
};

/// For this long, a failed copy counts as an accident, such as an agent that was reconnecting.
pub(super) const FAILURE_PATIENCE: Duration = Duration::from_secs(30);
/// A trial placement looks at every node, so only a few are made to explain a missing copy.
const MAX_TRIALS: usize = 8;

/// What becomes of one volume or path.
#[derive(Debug, Clone)]
pub(super) struct Data {
    pub(super) name: String,
    /// The node of the copy that takes over.
    pub(super) promoted: Option<String>,
    /// The span of writes that the copy lacks, also if it takes over only when its node can run the tasks.
    pub(super) lost_writes: Option<Duration>,
    /// The stated loss, which only a stale copy exceeds.
    pub(super) limit: Duration,
    pub(super) fallback_age: Option<Duration>,
}

fn name_of(record: &VolumeRecord) -> String {
    let volume = record.spec();
    match &volume.image {
        Some(image) => image.path.clone(),
        None if volume.location.is_empty() => volume.name.clone(),
        None => volume.location.clone(),
    }
}

/// Where the volume of one slot is mounted. Its name is generated, and that of an anonymous volume says nothing.
fn mount_target(group: &Group<'_>, record: &VolumeRecord) -> Option<String> {
    let name = &record.spec().name;
    let slot = Slot(name.rsplit_once('.')?.1.parse().ok()?);
    group.jobs.iter().filter_map(|job| job.spec()).find_map(|spec| {
        let request =
            spec.volume_requests().find(|one| one.options.per_slot && one.name(spec, slot) == *name)?;
        let mut all = spec.containers.values().flat_map(|container| &container.mounts);
        all.find(|mount| mount.volume == *request.key).map(|mount| mount.target.clone())
    })
}

/// A group as the subject of a sentence.
pub(super) fn describe(group: &Group<'_>) -> String {
    let names: Vec<String> = group
        .volumes
        .iter()
        .map(|record| mount_target(group, record).unwrap_or_else(|| name_of(record)))
        .collect();
    if names.is_empty() { "its data".to_owned() } else { format!("the data in {}", abbreviate(&names)) }
}

/// Why the updates of a set fail, if they have done so for a while.
pub(super) fn lasting_error<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    set: &Set<'a>,
    now: Timestamp,
) -> Option<&'a str> {
    let copy = set.copies.iter().copied().find(|copy| !copy.copy_error.is_empty())?;
    keeps_failing(&lag::Schedule::of(view, namespace, group, set), now).then_some(&copy.copy_error)
}

pub(super) fn keeps_failing(schedule: &lag::Schedule, now: Timestamp) -> bool {
    schedule.failing_since.is_some_and(|since| now.since(since) > FAILURE_PATIENCE)
}

/// Storage that the cluster cannot see, whichever machine is lost.
pub(super) fn outside_storage(view: &State, service: &Service<'_>) -> Option<Gap> {
    let left_out = coverage::left_out(view, service.job.namespace.as_str(), &[service.job]);
    let shared = left_out.into_iter().filter(|one| one.is_declared && !is_system_path(&one.source));
    let names: Vec<String> = shared.map(|one| one.source).collect();
    let message = format!("it uses shared storage, which the cluster cannot check: {}", abbreviate(&names));
    (!names.is_empty())
        .then(|| Gap::warning(Kind::Data, message, "make sure that no single machine serves that storage"))
}

fn inspect(group: &Group<'_>) -> String {
    format!("see quorate volume inspect {}", first_name(group))
}

/// The set that a promotion on `node` uses.
fn best_on<'s, 'a>(sets: &'s [Set<'a>], node: &str) -> Option<&'s Set<'a>> {
    sets.iter().filter(|set| set.node() == node).max_by_key(|set| (set.is_in_sync(), set.copied_ms()))
}

impl<'a> Aftermath<'_, 'a> {
    /// The groups of a service that are on a lost machine.
    pub(super) fn lost_groups(&self, service: &Service<'_>) -> Vec<&Group<'a>> {
        let mut groups = self.baseline.groups_of(service);
        groups.retain(|group| group.node().is_some_and(|home| self.loss.machines.contains(home)));
        groups
    }

    /// Those that one of its tasks mounts. The volume of a replica that was scaled away is not among them.
    fn used_groups(&self, service: &Service<'_>) -> Vec<&Group<'a>> {
        let mut groups = self.lost_groups(service);
        groups.retain(|group| group.tasks(self.baseline.view).iter().any(|task| task.job == service.job.id));
        groups
    }

    /// Adds a gap for each copy that takes over although it is not kept up to date.
    pub(super) fn data(&self, service: &Service<'_>, gaps: &mut Vec<Gap>) -> Vec<Data> {
        let before = self.baseline.view;
        let now = self.baseline.inputs.now;
        let namespace = service.job.namespace.as_str();
        let mut all = Vec::new();
        for group in self.used_groups(service) {
            let mut surviving = sets(before, group);
            surviving.retain(|set| set.copied_ms().is_some() && set.is_available(self.after));
            let home = self.after.volume(namespace, first_name(group)).and_then(VolumeRecord::home);
            let successor = home.and_then(|home| best_on(&surviving, home));
            let limit = lag::Limit::of(before, namespace, group);
            let promoted = successor.map(|set| set.node().to_owned());
            let heir = successor.or_else(|| self.waiting_set(namespace, group, &surviving));
            let lost_writes = heir.map(|set| {
                if shutdown::is_lossless(before, group, set) {
                    Duration::ZERO
                } else {
                    limit.loss().max(set.age(now).unwrap_or_default().saturating_add(limit.run_on))
                }
            });
            gaps.extend(heir.and_then(|set| self.staleness(namespace, group, set)));
            gaps.extend(successor.and_then(super::pause::of_set));
            for record in &group.volumes {
                let backup = record.backup.as_ref().and_then(|status| status.backup_time.as_ref());
                let ages = surviving.iter().filter_map(|set| set.age(now));
                let newest = ages.chain(backup.map(|at| now.since(moment(at)))).min();
                let fallback_age = newest.filter(|_| promoted.is_none());
                all.push(Data {
                    name: name_of(record),
                    promoted: promoted.clone(),
                    lost_writes,
                    limit: limit.loss(),
                    fallback_age,
                });
            }
        }
        all
    }

    /// The set that the leader promotes as soon as the tasks can run on its node. Any task that ends may make the room.
    fn waiting_set<'s>(
        &self,
        namespace: &str,
        group: &Group<'a>,
        surviving: &'s [Set<'a>],
    ) -> Option<&'s Set<'a>> {
        if surviving.is_empty() || self.loss.quorum_gap.is_some() {
            return None;
        }
        let stranded = Group::containing(self.after, namespace, first_name(group));
        let next = standby::next(self.after, namespace, &stranded, self.ended);
        let Next::Blocked(Blocker::NotPromoted(Obstacle::NodeUnfit { node, .. })) = next else { return None };
        // The planner looks at the fences only once the node is fit.
        let is_fenced = stranded.unfenced_tasks(self.after).is_empty();
        best_on(surviving, node.as_str()).filter(|_| is_fenced)
    }

    fn not_in_sync(&self, namespace: &str, group: &Group<'a>) -> Option<Gap> {
        let (reason, message) =
            problems::of_sync(self.baseline.view, namespace, group, self.baseline.inputs.now)?;
        let remedy = match reason {
            problems::Reason::Behind => format!("{}; {}", problems::RECONNECT, inspect(group)),
            problems::Reason::Missing => "correct that, or remove standby.sync".to_owned(),
            _ => format!("wait, or {}", inspect(group)),
        };
        Some(Gap::fatal(Kind::Data, format!("{} can be lost: {message}", describe(group)), remedy))
    }

    /// Whether the writes of a service wait until its synchronous standby is recorded as lost.
    pub(super) fn loses_standby(&self, service: &Service<'_>) -> bool {
        let is_lost = |group: &&Group<'a>| {
            let pair = volume::disks::of_group(self.baseline.view, group).filter(|pair| pair.is_in_sync());
            pair.and_then(|pair| pair.standby.as_ref())
                .is_some_and(|disk| self.loss.machines.contains(&disk.node))
        };
        self.baseline.groups_of(service).iter().any(is_lost)
    }

    fn staleness(&self, namespace: &str, group: &Group<'a>, set: &Set<'a>) -> Option<Gap> {
        let before = self.baseline.view;
        let now = self.baseline.inputs.now;
        if let Some(gap) = self.not_in_sync(namespace, group) {
            return Some(gap);
        }
        if let Some(message) = problems::of_age(before, namespace, group, set, now) {
            return Some(Gap::fatal(
                Kind::Data,
                message,
                format!("{}; {}", problems::SPEED_UP, inspect(group)),
            ));
        }
        let error = lasting_error(before, namespace, group, set, now)?;
        Some(Gap::warning(
            Kind::Data,
            format!("the updates of its standby copy fail: {error}"),
            inspect(group),
        ))
    }

    /// The written mounts that a replacement on another machine starts without.
    pub(super) fn left_behind(&self, service: &Service<'_>) -> Option<Gap> {
        let mut left_out =
            coverage::left_out(self.baseline.view, service.job.namespace.as_str(), &[service.job]);
        left_out.retain(|one| !one.is_declared);
        let remedy = left_out.first()?.reason.clone();
        let names: Vec<String> = left_out.into_iter().map(|one| one.source).collect();
        let gap =
            Gap::fatal(Kind::Data, format!("it restarts without the data in {}", abbreviate(&names)), remedy);
        Some(if service.spec.allows_fresh_volume() { gap.tolerated() } else { gap })
    }

    /// Why the data of a lost task keeps its slot on the lost machine.
    pub(super) fn why_bound(&self, service: &Service<'_>, task: &Task) -> Gap {
        let before = self.baseline.view;
        let groups = self.lost_groups(service);
        if let Some(group) =
            groups.iter().find(|group| group.tasks(before).iter().any(|one| one.id == task.id))
        {
            return self.why_not_promoted(service, group);
        }
        let mut tied = mounts::followed(before, service.spec);
        if tied.is_empty() {
            tied.extend(mounts::all(before, service.spec).into_iter().filter(|one| one.keeps_node));
        }
        let names: Vec<String> = tied.iter().map(|one| one.location.clone()).collect();
        if tied.is_empty() {
            let message = format!(
                "it follows data that stays on that machine: {}",
                abbreviate(service.spec.data_neighbors())
            );
            Gap::fatal(Kind::Data, message, "protect that data, or remove it from placement.withData")
        } else if tied.iter().any(|one| one.is_written) {
            let message = format!("the data in {} is on one machine only", abbreviate(&names));
            Gap::fatal(Kind::Data, message, "keep it in a cluster volume, which can have a standby copy")
        } else {
            let message = format!("it reads {}, which not every machine has", abbreviate(&names));
            Gap::fatal(
                Kind::Data,
                message,
                "put it on every machine and list it in sharedPaths, or move it into the project",
            )
        }
    }

    pub(super) fn why_not_promoted(&self, service: &Service<'_>, group: &Group<'a>) -> Gap {
        let before = self.baseline.view;
        let namespace = service.job.namespace.as_str();
        let subject = describe(group);
        let options = policies::standby(before, namespace, group);
        if let Some(why) = group.immovable(before) {
            let remedy = "change that mount, or exempt the service with survive: none";
            return Gap::fatal(Kind::Data, format!("{subject} cannot move: {why}"), remedy);
        }
        if standby_interval(&options).is_none() {
            let remedy = if service.spec.replicates_data() {
                "run three replicas on three machines"
            } else if options.disabled {
                "remove standby.disabled, or exempt the service with survive: none"
            } else {
                ADD_PROMISE
            };
            return Gap::fatal(Kind::Data, format!("{subject} is on one machine only"), remedy);
        }
        if promotion_limit(&options).is_none() {
            let message = format!("{subject} has a standby copy that only a user can promote");
            return Gap::fatal(Kind::Data, message, format!("set standby.autoPromote, or {ADD_PROMISE}"));
        }
        if let Some(gap) = self.not_in_sync(namespace, group) {
            return gap;
        }
        let set = promotable(before, group, first_name(group)).ok().filter(|set| set.lacks(group).is_none());
        match set.and_then(|set| volume::node(self.after, set.node())) {
            Some(node) => self.why_refused(namespace, group, node),
            None => self.why_no_copy(namespace, group),
        }
    }

    /// Why the complete copy on `node` does not take over.
    fn why_refused(&self, namespace: &str, group: &Group<'a>, node: &Node) -> Gap {
        let subject = describe(group);
        if self.loss.nodes.contains(&node.id) {
            let message = format!("{subject} has its standby copy in the same zone");
            return Gap::fatal(Kind::Data, message, "set standby.node to a machine in another zone");
        }
        let stranded = Group::containing(self.after, namespace, first_name(group));
        if let Some((_, why)) = destination::misfit(self.after, &stranded, node) {
            return placement::of_explanation(&why)
                .after(&format!("it cannot run beside its standby copy on {}", node.name));
        }
        let blocker = match standby::next(self.after, namespace, &stranded, self.ended) {
            Next::Blocked(blocker) => Some(blocker),
            Next::Rest | Next::Propose(_) | Next::Update(_) => None,
        };
        // The planner's own words have an age that changes by the second.
        if matches!(blocker, Some(Blocker::NotPromoted(Obstacle::TooOld(_)))) {
            let message = format!("{subject} has a standby copy that can be too old to be promoted");
            Gap::fatal(Kind::Data, message, format!("raise standby.maxAge, or {}", inspect(group)))
        } else if stranded.unfenced_tasks(self.after).is_empty() {
            let why = blocker.map_or_else(|| "not promoted".to_owned(), |blocker| blocker.to_string());
            Gap::fatal(Kind::Data, format!("its standby copy is {why}"), inspect(group))
        } else {
            let message = format!("{subject} is mounted by a task that is not fenced");
            Gap::fatal(
                Kind::Data,
                message,
                format!("set onNodeLoss.singleInstance on all that mount it, or {ADD_PROMISE}"),
            )
        }
    }

    fn why_no_copy(&self, namespace: &str, group: &Group<'a>) -> Gap {
        let before = self.baseline.view;
        let subject = describe(group);
        let hopeless = format!("{subject} cannot get a standby copy");
        let obstacle = warnings::obstacle(before, namespace, group);
        if obstacle.is_some() {
            let others =
                before.nodes().filter(|node| node.takes_tasks() && Some(node.name.as_str()) != group.node());
            let misfits: Option<Vec<_>> =
                others.take(MAX_TRIALS).map(|node| destination::misfit(before, group, node)).collect();
            if let Some(misfits) = misfits {
                let gap = misfits
                    .first()
                    .map_or_else(placement::no_machine, |(_, why)| placement::of_explanation(why));
                return gap.after("no other machine can run it");
            }
        }
        let failure = sets(before, group).iter().find_map(|set| {
            set.fault().or_else(|| lasting_error(before, namespace, group, set, self.baseline.inputs.now))
        });
        let unreadable =
            group.volumes.iter().flat_map(|record| record.nodes.values()).find(|one| !one.error.is_empty());
        let message = match obstacle.as_deref().or(failure).or(unreadable.map(|one| one.error.as_str())) {
            Some(why) => format!("{hopeless}: {why}"),
            None => format!("{subject} has no complete standby copy yet"),
        };
        Gap::fatal(Kind::Data, message, inspect(group))
    }
}
