//! Commands on whole stacks.

use std::sync::Arc;

use quorate_state::{
    Command,
    pb::{
        BackupStart, BrokenPromise, HeldVolume, PromiseChanges, RestoreHold, RestoreStart, RestoredVolume,
        StackApply, StackHandover, StackSkip, StackTransfers, Succession, SuccessionAction, SuccessionStep,
        stack_operation::Action,
    },
    stack::write_of,
};

use super::{Generator, namespace};

impl Generator<'_> {
    fn stack_transfers(&mut self) -> StackTransfers {
        let mut start = StackTransfers { namespace: namespace(), stack: "shop".into(), ..Default::default() };
        let name = self.text(&["data", "logs"]);
        if self.flag() {
            let hold = self.enum_value::<RestoreHold>();
            start.holds.push(HeldVolume { name: name.clone(), hold, ..Default::default() });
        }
        if self.flag() {
            let volume = RestoredVolume { name, name_in_backup: "data".into(), ..Default::default() };
            let node = self.node_name();
            start.restores.push(RestoreStart {
                namespace: namespace(),
                volumes: vec![volume],
                node,
                ..Default::default()
            });
        } else if self.flag() {
            start.backups.push(BackupStart { namespace: namespace(), name, ..Default::default() });
        }
        start
    }

    fn succession(&mut self) -> Action {
        let namespace = namespace();
        let job = self.job_name();
        if self.flag() {
            let successors = vec![self.job_name()];
            let waiters = if self.flag() { successors.clone() } else { Vec::new() };
            return Action::PlanSuccession(Succession {
                namespace,
                job,
                successors,
                waiters,
                ..Default::default()
            });
        }
        let action = self.enum_value::<SuccessionAction>();
        Action::AdvanceSuccession(SuccessionStep {
            namespace,
            job,
            seen: u64::MAX,
            action,
            ..Default::default()
        })
    }

    pub(super) fn stack(&mut self) -> Action {
        match self.rng.below(5) {
            0 if self.flag() => self.succession(),
            0 => {
                Action::HandOver(StackHandover { job: self.job_id(), claims: vec!["ingress/80/tcp".into()] })
            }
            1 if self.flag() => {
                let promise = BrokenPromise {
                    namespace: namespace(),
                    subject: "stack shop".into(),
                    ..Default::default()
                };
                let (broken, ended) = [promise].into_iter().partition(|_| self.flag());
                Action::RecordPromises(PromiseChanges { broken, ended })
            }
            1 => Action::SkipDependencies(StackSkip {
                namespace: namespace(),
                job: self.job_name(),
                dependencies: vec!["import".into()],
            }),
            2 => Action::StartTransfers(self.stack_transfers()),
            _ => {
                let mut command = self.job_command();
                if let Command::ApplyJob { spec, .. } = &mut command {
                    Arc::make_mut(spec).job_options.stack = "shop".into();
                }
                let writes =
                    [self.secret().into(), command].iter().filter_map(|one| write_of(one, None)).collect();
                Action::Apply(StackApply {
                    namespace: namespace(),
                    stack: "shop".into(),
                    writes,
                    ..Default::default()
                })
            }
        }
    }
}
