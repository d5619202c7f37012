//! Reports about synchronous disks, and the way to a pair of those, which takes too many steps to come about by chance.

use std::sync::Arc;

use quorate_base::time::Timestamp;
use quorate_model::{
    Job, JobKind, Name, Node, Slot, Volume, VolumeOptions,
    disk::{DiskClaim, DiskFault, DiskStamp},
    options::StandbyOptions,
};
use quorate_proto::{
    agent::{DiskComparison, DiskSeed, DiskStatus},
    common::NetworkSettings,
};
use quorate_state::{
    Command, NewTasks, lab,
    pb::{self, network_operation::Action as Network, volume_operation::Action},
    volume::disks,
};

use super::{Generator, namespace};
use crate::name;

const JOB: &str = "vault";
/// One in so many seeds creates the job, so that most scripts have none.
const CREATION_ODDS: u64 = 1_009;
/// One in so many takes the next step once it exists.
const STEP_ODDS: u64 = 2;

impl Generator<'_> {
    /// The next step, for some seeds.
    pub(super) fn towards_disks(&mut self, seed: u64) -> Option<Command> {
        match self.state.job_named(&Name::default_namespace(), &name(JOB)) {
            None => seed.is_multiple_of(CREATION_ODDS).then(apply_vault),
            Some(job) if job.status.wants_tasks() && seed.is_multiple_of(STEP_ODDS) => {
                let node = self.node()?;
                Some(self.prepare(node).unwrap_or_else(|| self.use_disk(job, node)))
            }
            Some(_) => None,
        }
    }

    /// What a node still needs in order to have a disk.
    fn prepare(&mut self, node: &Node) -> Option<Command> {
        let state = self.state;
        if !state.network_settings().is_overlay() {
            return Some(
                Network::Configure(NetworkSettings { mode: "overlay".into(), ..Default::default() }).into(),
            );
        }
        if state.network_peer(node.id).is_none() {
            let address = format!("192.0.2.{}", node.id.0);
            return Some(
                Network::Announce(pb::NetworkPeer { node: node.id.0, address, ..Default::default() }).into(),
            );
        }
        if state.get::<pb::NodeStorage>(node.name.as_str()).is_none() {
            return Some(Action::Report(self.obedient_report(node.name.to_string())).into());
        }
        disks::obstacle(state, node).map(|_| self.disk_report(node.name.to_string()).into())
    }

    fn use_disk(&mut self, job: &Job, node: &Node) -> Command {
        let Some(task) = self.state.tasks_of(job.id).find(|task| task.is_live()) else {
            let group = NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: Timestamp::EPOCH };
            return Command::CreateTasks { job: job.id, version: job.version, groups: vec![group] };
        };
        if task.node.is_none() {
            return Command::AssignTasks { placements: vec![(task.id, node.id)] };
        }
        let namespace = namespace();
        let name = JOB.to_owned();
        let node = node.name.to_string();
        let action = match self.rng.below(10) {
            0..=2 => Action::Report(self.obedient_report(node)),
            3 => Action::CreateStandby(pb::StandbyCreate { namespace, name, node }),
            4 => Action::Promote(pb::VolumePromote { namespace, name, force: true, ..Default::default() }),
            5 => Action::StartMove(pb::MoveStart {
                namespace,
                name,
                node,
                limit_rate: 0,
                conversion: self.conversion(),
            }),
            _ => self.disk_report(node),
        };
        action.into()
    }

    pub(super) fn conversion(&mut self) -> Option<pb::Conversion> {
        let standby_node = if self.flag() { self.node_name() } else { String::new() };
        self.rng.chance(0.2).then_some(pb::Conversion { standby_node })
    }

    /// Any claims about the disks of a node, of which some belong to an earlier session.
    pub(super) fn disk_report(&mut self, node: String) -> Action {
        let orders = disks::orders::of_node(self.state, &node);
        let statuses = orders.keep.into_iter().map(|order| DiskStatus {
            id: order.id,
            namespace: order.namespace,
            session: order.session - self.one_of(&[0, 0, 0, 1]),
            claim: self.enum_value::<DiskClaim>(),
            is_mounted: self.flag(),
            is_connected: self.flag(),
            is_released: self.flag(),
            percent: self.one_of(&[None, Some(50), Some(u32::MAX)]),
            error: self.text(&["", "", "no space left"]),
            wanted_bytes: self.one_of(&[0, 8 << 30, u64::MAX]),
            size_bytes: self.one_of(&[0, 0, 8 << 30, u64::MAX]),
            secret: self.text(&["", "c0ffee", "not; usable"]),
            fault: if self.rng.chance(0.2) { self.enum_value::<DiskFault>() } else { 0 },
            stamp: self.flag().then(|| DiskStamp {
                number: self.one_of(&[0, order.stamp, order.stamp.saturating_add(1), u64::MAX]),
                doubted: self.one_of(&[0, u64::MAX]),
                seed: order.seed.map_or(0, |seed| seed.id),
            }),
            seed: self
                .flag()
                .then(|| DiskSeed { size_bytes: self.one_of(&[0, u64::MAX]), ..Default::default() }),
            parent: self.one_of(&[0, 0, 8]),
            capacity_bytes: self.one_of(&[None, Some(0), Some(u64::MAX)]),
            promised_bytes: self.one_of(&[0, u64::MAX]),
            has_older: self.flag(),
            is_preparing: self.flag(),
            comparison: self.flag().then(|| DiskComparison {
                number: order.comparison,
                differing_bytes: self.one_of(&[0, u64::MAX]),
            }),
        });
        let disks = statuses.collect();
        let obstacle = self.text(&["", "", "", "it has no DRBD"]);
        Action::ReportDisks(pb::DiskReport { node, obstacle, disks, deleted: orders.delete })
    }
}

fn apply_vault() -> Command {
    let options = VolumeOptions { managed: true, ..Default::default() };
    let mut spec = lab::spec(JOB, JobKind::Service { replicas: 1 }).unwrap();
    spec.job_options.standby = Some(StandbyOptions { sync: true, ..Default::default() }.into());
    spec.volumes.insert(name("data"), Volume::Named { source: JOB.into(), options });
    Command::ApplyJob { spec: Arc::new(spec), expect: None }
}
