//! Commands on whole stacks.

use std::sync::Arc;

use quorate_state::{
    Command,
    pb::{StackApply, StackHandover, StackSkip, stack_operation::Action},
    stack::write_of,
};

use super::{Generator, namespace};

impl Generator<'_> {
    pub(super) fn stack(&mut self) -> Action {
        match self.rng.below(4) {
            0 => {
                Action::HandOver(StackHandover { job: self.job_id(), claims: vec!["ingress/80/tcp".into()] })
            }
            1 => Action::SkipDependencies(StackSkip {
                namespace: namespace(),
                job: self.job_name(),
                dependencies: vec!["import".into()],
            }),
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
