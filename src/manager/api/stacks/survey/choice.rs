//! Chooses the node of each location that has none, so that no task starts on an empty stand-in for its data.

use std::cmp::Reverse;

use quorate_model::{
    Invalid, JobSpec, Name, job::SERVICE_LABEL, protection::inherit_backup, volume::contains,
};
use quorate_state::{
    State,
    pb::{VolumeLocate, VolumeRecord},
    volume::{
        CopyRole,
        locations::{
            self,
            mounts::{self, Mounted},
        },
        policies,
    },
};

use super::{
    Survey, current_nodes, excludes, is_settled, mount_refusal, names, new_volumes, nodes, resolved, ties,
    was_mounted,
};

/// Every machine has these. What a single node has below them, and jobs only read, is likely on later nodes too.
const COMMON_DIRECTORIES: [&str; 3] = ["/etc", "/tmp", "/var/log"];

/// Whether the job writes a location whose record does not say so yet.
pub(super) fn lacks_claim(state: &State, spec: &JobSpec, mounted: &Mounted) -> bool {
    let record = locations::find(state, spec.namespace.as_str(), &mounted.location);
    mounted.is_written && record.is_none_or(|record| !record.written)
}

/// What the nodes have said about one location.
#[derive(Default)]
struct Finding<'a> {
    /// The nodes on which it has content.
    full: Vec<&'a Name>,
    /// The nodes on which that content is what a move or a promotion has left behind.
    outdated: Vec<&'a Name>,
    empty: Vec<&'a Name>,
    silent: Vec<&'a Name>,
}

impl Finding<'_> {
    fn may_be_on(&self, node: &Name) -> bool {
        [&self.full, &self.empty, &self.silent].iter().any(|nodes| nodes.contains(&node))
    }
}

/// The decisions for one job.
struct Choice<'a> {
    survey: &'a Survey,
    state: &'a State,
    spec: &'a JobSpec,
    /// Whether the data comes from backups, so that it need not be found.
    is_restore: bool,
    warnings: &'a mut Vec<String>,
}

impl Survey {
    /// The records that the job's locations need. What the user should know is added to `warnings`.
    ///
    /// # Errors
    /// A task would start without data that exists, or may exist, on a node.
    pub(in crate::api::stacks) fn locate(
        &self,
        state: &State,
        spec: &JobSpec,
        is_restore: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<VolumeLocate>, Invalid> {
        // The nodes are asked only after a first draft has checked the caller's permissions.
        if self.0.is_empty() && !nodes(state).is_empty() {
            return Ok(Vec::new());
        }
        let spec = &*resolved(state, spec);
        if !is_restore {
            self.check_writers(state, spec)?;
            self.check_projects(state, spec)?;
        }
        let mut choice = Choice { survey: self, state, spec, is_restore, warnings };
        let mut records = Vec::new();
        for mounted in mounts::followed(state, spec) {
            records.extend(choice.locate(&mounted)?);
        }
        choice.check_new_volumes()?;
        Ok(records)
    }

    /// How many of the locations in question have content on a node.
    fn content_on(&self, node: &Name) -> usize {
        let data = self.0.get(node).and_then(Option::as_ref);
        data.map_or(0, |data| data.found.values().filter(|has_content| **has_content).count())
    }
}

/// Whether a kept copy in this directory is still the location itself. Its node may have set it aside since.
fn is_in_place(directory: &str, location: &str) -> bool {
    if location.starts_with('/') {
        directory == location
    } else {
        directory.ends_with(&format!("/{location}/_data"))
    }
}

/// Whether a job or its namespace names a target, so that the job's volumes may have backups.
fn is_backed_up(state: &State, spec: &JobSpec) -> bool {
    let mut options = spec.job_options.backup.as_deref().cloned().unwrap_or_default();
    let policy = policies::of_namespace(state, spec.namespace.as_str());
    if let Some(wider) = policy.and_then(|policy| policy.backup.as_ref()) {
        inherit_backup(&mut options, wider);
    }
    !options.target.is_empty() && !options.disabled
}

impl<'a> Choice<'a> {
    fn find(&self, location: &str) -> Finding<'a> {
        let prefix = format!("{}/{}.", self.spec.namespace, locations::name_of(location));
        let copies = self.state.list::<VolumeRecord>(&prefix);
        let kept =
            copies.filter(|copy| matches!(copy.spec().role(), Some(CopyRole::Kept | CopyRole::Retired)));
        let kept: Vec<&VolumeRecord> = kept.collect();
        let mut finding = Finding::default();
        for (node, data) in &self.survey.0 {
            let is_at_path = |copy: &&VolumeRecord| {
                copy.nodes.get(node.as_str()).is_some_and(|one| is_in_place(&one.path, location))
            };
            match data.as_ref().map(|data| data.found.get(location)) {
                None => finding.silent.push(node),
                Some(Some(true)) if kept.iter().any(is_at_path) => finding.outdated.push(node),
                Some(Some(true)) => finding.full.push(node),
                Some(Some(false)) => finding.empty.push(node),
                Some(None) => {}
            }
        }
        finding
    }

    fn allows(&self, node: &Name) -> bool {
        !excludes(self.state, self.spec, node.as_str())
    }

    fn locate(&mut self, mounted: &Mounted) -> Result<Option<VolumeLocate>, Invalid> {
        let Self { state, spec, .. } = *self;
        let location = &mounted.location;
        let namespace = spec.namespace.as_str();
        let finding = self.find(location);
        let own = locations::find(state, namespace, location);
        let mut placed =
            locations::overlapping(state, namespace, location).filter(|one| one.home().is_some());
        let needs_claim = lacks_claim(state, spec, mounted);
        let node = if let Some(record) = own.filter(|own| own.home().is_some()).or_else(|| placed.next()) {
            if !is_settled(state, spec, mounted) {
                self.check_against(record, location, &finding)?;
            }
            if !needs_claim {
                return Ok(None);
            }
            record.home()
        } else {
            let chosen = self.choose(mounted, &finding)?.map(Name::as_str);
            let is_unrecorded = locations::overlapping(state, namespace, location).next().is_none();
            // A path that is written needs a record even if no node has it yet.
            if chosen.is_none() && !needs_claim && !(mounted.is_written && is_unrecorded) {
                return Ok(None);
            }
            chosen
        };
        let written = mounted.is_written;
        Ok(Some(VolumeLocate {
            namespace: namespace.to_owned(),
            location: location.clone(),
            node: node.unwrap_or_default().to_owned(),
            written,
            stack: if written { spec.job_options.stack.clone() } else { String::new() },
        }))
    }

    /// Refuses a location whose node follows from `record`, if its content is not where the job would run.
    fn check_against(
        &self,
        record: &VolumeRecord,
        location: &str,
        finding: &Finding<'_>,
    ) -> Result<(), Invalid> {
        let home = record.home().unwrap_or_default();
        if finding.full.is_empty() || self.is_restore || was_mounted(self.state, self.spec, location) {
            return Ok(());
        }
        let holders = names(finding.full.iter().copied());
        if excludes(self.state, self.spec, home) {
            let is_reachable = record.written || finding.full.iter().any(|node| self.allows(node));
            return if is_reachable { Ok(()) } else { Err(excluded(self.spec, location, &holders)) };
        }
        if finding.full.iter().chain(&finding.silent).any(|node| node.as_str() == home) {
            return Ok(());
        }
        let other = &record.spec().location;
        Err(mount_refusal(
            self.spec,
            location,
            format!(
                "{location} has data on {holders}, but {other} is on {home}, where it would be empty: copy it there first"
            ),
        ))
    }

    /// The node for a location that no record places. `None` leaves that to the first task, or ties the job to no node.
    fn choose(&mut self, mounted: &Mounted, finding: &Finding<'a>) -> Result<Option<&'a Name>, Invalid> {
        let location = &mounted.location;
        if !mounted.is_written && self.is_everywhere(location, finding) {
            return Ok(None);
        }
        // A node on which the job ran has the copy that it used.
        let mut used: Vec<&Name> = current_nodes(self.state, self.spec).into_iter().collect();
        used.retain(|node| was_mounted(self.state, self.spec, location) && finding.may_be_on(node));
        used.retain(|node| finding.full.contains(node) || (mounted.is_written && self.allows(node)));
        let mut holders = if used.is_empty() { finding.full.clone() } else { used };
        if holders.is_empty() {
            self.check_absent(mounted, finding)?;
            holders.clone_from(&finding.outdated);
        }
        let Some(chosen) = self.best(&holders, finding) else {
            if holders.is_empty() || self.is_restore {
                return Ok(self.best(&finding.empty, finding));
            }
            let holders = names(holders);
            let is_unchanged =
                super::stored(self.state, self.spec).is_some_and(|old| old.placement == self.spec.placement);
            if !is_unchanged || !was_mounted(self.state, self.spec, location) {
                return Err(excluded(self.spec, location, &holders));
            }
            self.warnings.push(format!("{location} has data on {holders}, but the service sees another one"));
            return Ok(None);
        };
        if finding.outdated.contains(&chosen) {
            self.warnings.push(format!(
                "{location} exists only on {chosen}, as the outdated copy that was kept there"
            ));
        } else if finding.full.iter().any(|other| *other != chosen) {
            self.warnings.push(format!(
                "{location} exists on {}, and the one on {chosen} is used; if it is shared storage, list it in x-quorate.sharedPaths",
                names(finding.full.iter().copied())
            ));
        }
        Ok(Some(chosen))
    }

    /// Whether all nodes have the same to offer. A silent node is assumed to.
    fn is_everywhere(&self, location: &str, finding: &Finding<'_>) -> bool {
        let holders = if finding.full.is_empty() { finding.empty.len() } else { finding.full.len() };
        let is_common = COMMON_DIRECTORIES.iter().any(|outer| contains(outer, location));
        holders + finding.silent.len() == self.survey.0.len() && (holders > 1 || (holders == 1 && is_common))
    }

    /// Of the nodes that the constraints allow, the one with the job's volumes, or else with the most data.
    fn best(&self, candidates: &[&'a Name], finding: &Finding<'_>) -> Option<&'a Name> {
        let ties = ties::of_volumes(self.state, self.spec);
        let has_volume = |node: &Name| ties.iter().any(|(_, home)| home == node.as_str());
        // An empty directory is no reason to leave the volumes.
        let is_worth_it = |node: &Name| ties.is_empty() || has_volume(node) || !finding.empty.contains(&node);
        let allowed = candidates.iter().copied().filter(|node| self.allows(node) && is_worth_it(node));
        allowed.min_by_key(|node| {
            Reverse((has_volume(node), finding.full.contains(node), self.survey.content_on(node)))
        })
    }

    /// Refuses to take a location for new if it may not be, or must not be.
    fn check_absent(&mut self, mounted: &Mounted, finding: &Finding<'_>) -> Result<(), Invalid> {
        let location = &mounted.location;
        if self.is_restore {
            return Ok(());
        }
        if !finding.silent.is_empty() {
            let doubt =
                format!("{} did not respond, and may have {location}", names(finding.silent.iter().copied()));
            if finding.silent.iter().any(|node| self.allows(node)) {
                return Err(mount_refusal(
                    self.spec,
                    location,
                    format!("{doubt}: try again once it is back, remove it, or exclude it with a constraint"),
                ));
            }
            self.warnings.push(doubt);
        }
        let is_external = !location.starts_with('/') && self.spec.labels.contains_key(SERVICE_LABEL);
        let is_missing = finding.empty.is_empty() && finding.outdated.is_empty();
        if is_external && is_missing && !was_mounted(self.state, self.spec, location) {
            return Err(mount_refusal(self.spec, location, quorate_stack::missing_volume_reason(location)));
        }
        Ok(())
    }

    /// Refuses a new cluster volume in the place of one that Docker Compose has filled.
    fn check_new_volumes(&self) -> Result<(), Invalid> {
        let stored = super::stored(self.state, self.spec);
        let is_added =
            |name: &&str| stored.is_none_or(|old| old.volume_requests().all(|one| one.source != *name));
        for volume in new_volumes(self.state, self.spec).filter(is_added) {
            let holders = self.find(volume).full;
            if !holders.is_empty() && !self.is_restore {
                let restore = if is_backed_up(self.state, self.spec) {
                    "if the stack has run here before, get its latest data back with `quorate compose restore`; otherwise "
                } else {
                    ""
                };
                let reason = format!(
                    "volume {volume} would start empty, although Docker on {} has one of that name: {restore}stop what uses \
                     Docker's volume, and copy it with `quorate volume import --from-docker {volume}` or use it with \
                     `external: true` and `name: {volume}`; or start without it after `quorate volume create {volume}`",
                    names(holders)
                );
                return Err(mount_refusal(self.spec, volume, reason));
            }
        }
        Ok(())
    }
}

fn excluded(spec: &JobSpec, location: &str, holders: &str) -> Invalid {
    mount_refusal(
        spec,
        location,
        format!(
            "{location} has data on {holders}, which the constraints exclude, so it would start empty: allow that node, or \
         copy the data; if each node has its own, list it in x-quorate.sharedPaths"
        ),
    )
}
