//! Moves, backups, restores and standby copies of volumes, and what they need first.

use quorate_model::options::{BackupOptions, StandbyOptions};
use quorate_proto::common::ReplicaHostname;
use quorate_state::{
    pb::{self, backup_report::Outcome, volume_operation::Action},
    volume::{
        VolumePolicy, VolumeTransfer, orders,
        standby::{emptied::is_emptied, shutdown},
    },
};

use super::{Generator, namespace};

impl Generator<'_> {
    fn replica_hostname(&mut self) -> ReplicaHostname {
        let job = self.text(&["web", "store"]);
        ReplicaHostname { job, slot: self.small(2), hostname: self.text(&["web-t4", "3f2a09c1d7e4", "a b"]) }
    }

    pub(super) fn volume_copy(&mut self) -> Action {
        let namespace = namespace();
        let name = self.text(&["data", "data", "data", "logs"]);
        let node = self.node_name();
        let copies = Vec::from_iter(self.rng.pick(&self.copies()).cloned());
        let saved = pb::SavedBackup { id: "1a".into(), time_ms: 1, ..Default::default() };
        match self.rng.below(26) {
            0 if self.rng.chance(0.3) => self.disk_report(node),
            0..=5 => Action::Report(self.obedient_report(node)),
            6..=7 => Action::Create(pb::VolumeCreate { namespace, name, options: None, node, image: None }),
            8..=9 => Action::StartMove(pb::MoveStart {
                namespace,
                name,
                node,
                limit_rate: 0,
                conversion: self.conversion(),
            }),
            10 if self.flag() => Action::KeepHostnames(pb::HostnamesKeep {
                namespace,
                replicas: vec![self.replica_hostname()],
            }),
            10 => Action::StartBackup(pb::BackupStart { namespace, name, ..Default::default() }),
            11 => {
                let hostnames = Vec::from_iter(self.flag().then(|| self.replica_hostname()));
                let name_in_backup = "data".into();
                let volume = pb::RestoredVolume { name, name_in_backup, hostnames, ..Default::default() };
                Action::StartRestore(pb::RestoreStart {
                    namespace,
                    volumes: vec![volume],
                    node,
                    ..Default::default()
                })
            }
            12..=15 => Action::Step(pb::TransferStep { saved: Some(saved), ..self.transfer_step() }),
            16 => Action::Cancel(pb::TransferCancel { namespace, name }),
            17 if self.flag() => Action::SyncFences(pb::FenceSync { namespace, name }),
            17 => Action::BackupReport(pb::BackupReport {
                namespace,
                names: vec![name],
                outcome: Some(Outcome::Saved(saved)),
            }),
            18 => Action::CreateStandby(pb::StandbyCreate { namespace, name, node }),
            19 => Action::StandbyReport(pb::StandbyReport {
                namespace,
                copies,
                copied_ms: Some(1),
                ..Default::default()
            }),
            20 if self.flag() => Action::KeepStandby(pb::StandbyKeep { namespace, copies }),
            20 => Action::ReleaseStandby(pb::StandbyRelease { namespace, copies }),
            21 => {
                let copy = self.text(&["", "logs", &copies.concat()]);
                Action::Promote(pb::VolumePromote {
                    namespace,
                    name,
                    copy,
                    force: self.flag(),
                    automatic: false,
                })
            }
            22 => {
                let stopping = self.state.nodes().find(|node| shutdown::is_announced(node));
                let node = stopping.map_or(node, |node| node.name.to_string());
                Action::ReportShutdown(pb::ShutdownReport { node, incarnation: self.rng.below(2) })
            }
            23 => {
                let emptied = self.state.list::<pb::VolumeRecord>("").find(|record| is_emptied(record));
                let name = emptied.map_or(name, |record| record.spec().name.clone());
                Action::Accept(pb::VolumeAccept { namespace, name })
            }
            _ if self.rng.chance(0.8) => Action::SetPolicy(self.volume_policy()),
            _ => Action::DeletePolicy(self.volume_policy()),
        }
    }

    fn copies(&self) -> Vec<String> {
        let volumes = self.state.list::<pb::VolumeRecord>("").map(pb::VolumeRecord::spec);
        volumes.filter(|volume| volume.copy.is_some()).map(|volume| volume.name.clone()).collect()
    }

    /// The report of a node with local storage that has carried out its orders.
    pub(super) fn obedient_report(&mut self, node: String) -> pb::StorageReport {
        let orders = orders(self.state, &node);
        let mut report =
            pb::StorageReport { node, volumes: orders.keep, deleted: orders.delete, ..Default::default() };
        for status in &mut report.volumes {
            status.created = true;
            status.emptied = self.rng.chance(0.2);
        }
        report.classes.entry("local".into()).or_default().capacity_bytes = 1 << 30;
        report
    }

    fn transfer_step(&mut self) -> pb::TransferStep {
        let active =
            Vec::from_iter(self.state.list::<VolumeTransfer>("").filter(|one| one.is_active()).cloned());
        let transfer = self.rng.pick(&active).cloned().unwrap_or_default();
        pb::TransferStep {
            namespace: transfer.namespace,
            id: transfer.id,
            phase_revision: transfer.phase_revision,
            kind: self.enum_value::<pb::TransferStepKind>(),
            ..Default::default()
        }
    }

    fn volume_policy(&mut self) -> VolumePolicy {
        let backup = BackupOptions {
            target: "/backups".into(),
            password_secret: "settings".into(),
            ..Default::default()
        };
        VolumePolicy {
            namespace: namespace(),
            backup: self.rng.chance(0.8).then_some(backup),
            standby: Some(StandbyOptions { every: "1m".into(), ..Default::default() }),
            ..Default::default()
        }
    }
}
