//! Random commands of the newest cluster version. They mostly name what the state has, so that many are accepted.

mod basic;
mod copies;
mod disks;
mod image_updates;
mod intents;
mod replicas;
mod resources;
mod rollout;
mod security;
mod sources;
mod stacks;
mod stranded;

use std::sync::Arc;

use quorate_base::{Rng, id::RequestId};
use quorate_model::{Job, Node, Task, Term};
use quorate_state::{Actor, Command, Envelope, Request, State, lab::Lab, pb};

/// The jobs that scripts use. Each name has its own kind of job.
const JOBS: [&str; 6] = ["web", "api", "monitor", "import", "cleanup", "backup"];

struct Generator<'a> {
    rng: Rng,
    state: &'a State,
}

/// The envelope that `seed` gives in the lab's current state.
pub(crate) fn envelope(lab: &Lab, seed: u64) -> Envelope {
    let mut generator = Generator { rng: Rng::seeded(seed), state: &lab.state };
    let guided = generator.towards_rebuild(seed).or_else(|| generator.towards_stranding(seed));
    let guided = guided.or_else(|| generator.source_command(seed)).or_else(|| generator.towards_disks(seed));
    let command = guided.unwrap_or_else(|| generator.command());
    let rng = &mut generator.rng;
    // A rare leap lets long deadlines pass.
    let millis = if rng.chance(0.02) { 80 * 3_600_000 } else { rng.below(3_000) };
    // Time stands still before a rewind.
    let is_on_clock =
        matches!(&command, Command::Operation(one) if matches!(one.area(), pb::operation::Area::Clock(_)));
    let millis = if is_on_clock { 0 } else { millis };
    let id = RequestId::new(&format!("r{}", rng.below(200))).unwrap();
    Envelope {
        proposed_at: lab.state.now().max(lab.now).saturating_add(std::time::Duration::from_millis(millis)),
        fence: rng.chance(0.03).then_some(Term(2)),
        actor: Actor::User(Arc::from("ann")),
        request: rng.chance(0.1).then(|| Request { id, fingerprint: rng.below(2) }),
        trace: None,
        audit: rng.chance(0.1).then(|| Arc::new(pb::AuditContext::default())),
        command,
    }
}

impl<'a> Generator<'a> {
    fn command(&mut self) -> Command {
        match self.rng.below(60) {
            0 if self.rng.chance(0.3) => self.stack().into(),
            0..=6 => self.job_command(),
            7 => self.dns().into(),
            8..=18 => self.task_command(),
            19..=22 => self.cluster_command(),
            23..=28 => self.step().into(),
            29..=34 => self.rollout().into(),
            35..=36 => self.secret().into(),
            37..=39 => self.ca().into(),
            40 => self.access().into(),
            41 => self.acme().into(),
            42..=43 => self.network().into(),
            44 => self.volume().into(),
            45..=46 => self.batch().into(),
            47..=48 => self.preemption(),
            49..=56 => self.volume_copy().into(),
            58 if self.flag() => self.intent().into(),
            57 if self.flag() => self.image_update().into(),
            57..=58 => self.notification().into(),
            _ if self.rng.chance(0.2) => self.clock().into(),
            _ if self.rng.chance(0.15) => self.image().into(),
            _ if self.rng.chance(0.05) => self.device().into(),
            _ if self.rng.chance(0.2) => self.task_control().into(),
            _ => self.quota().into(),
        }
    }

    fn clock(&mut self) -> pb::clock_operation::Action {
        if self.flag() {
            return pb::clock_operation::Action::Tick(pb::ClockTick {});
        }
        let from_ms = self.state.now().as_millis();
        let to_ms = from_ms.saturating_sub(self.one_of(&[20_000, 3_600_000, 80 * 3_600_000]));
        pb::clock_operation::Action::Rewind(pb::ClockRewind { from_ms, to_ms })
    }

    fn device(&mut self) -> pb::DeviceOperation {
        let nodes = Vec::from_iter(self.flag().then_some(1));
        pb::DeviceOperation { paths: vec![pb::DevicePath { path: "/dev/ttyUSB0".to_owned(), nodes }] }
    }

    fn task_control(&mut self) -> pb::ControlOperation {
        use pb::ControlAction::{Pause, Restart, Resume, Stop};
        pb::ControlOperation {
            tasks: self.state.tasks().take(3).map(|task| task.id.0).collect(),
            action: self.one_of(&[Stop, Restart, Pause, Resume]).into(),
            signal: self.text(&["", "", "SIGKILL", "SIGNONE"]),
            ..Default::default()
        }
    }

    fn image(&mut self) -> pb::ImageOperation {
        let namespace = "default".to_owned();
        let image_id = self.text(&["sha256:0", "sha256:1"]);
        let task = self.state.tasks().last();
        let begun = task.map(|task| pb::Preparation {
            job: task.job.0,
            slot: task.slot.0,
            task: task.id.0,
            state: pb::PreparationState::Running.into(),
            ..Default::default()
        });
        let known = self.state.list::<pb::Preparation>("").next().cloned().unwrap_or_default();
        let copy = pb::ImageCopy {
            namespace: namespace.clone(),
            image: format!("a@{image_id}"),
            ..Default::default()
        };
        let pin =
            pb::StackPin { namespace: namespace.clone(), digest: image_id.clone(), ..Default::default() };
        let platforms = pb::ImagePlatforms { namespace, image_id, ..Default::default() };
        let mut operation = pb::ImageOperation::default();
        match self.rng.below(8) {
            0 => operation.begin.push(begun.unwrap_or_default()),
            1 => {
                operation.report.push(pb::Preparation { state: pb::PreparationState::Ready.into(), ..known })
            }
            2 => operation.forget.push(known),
            3 => operation.put_copies.push(copy),
            4 => operation.delete_copies.push(copy),
            5 => operation.put_platforms.push(platforms),
            6 => operation.delete_platforms.push(platforms),
            _ => operation.pin.push(pin),
        }
        operation
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        self.rng.pick(choices).unwrap().clone()
    }

    fn text(&mut self, choices: &[&str]) -> String {
        self.one_of(choices).to_owned()
    }

    fn flag(&mut self) -> bool {
        self.rng.chance(0.5)
    }

    fn small(&mut self, bound: u64) -> u32 {
        self.rng.below(bound) as u32
    }

    /// Usually one of `items`, and sometimes none, so that the command names something that does not exist.
    fn existing<T>(&mut self, items: impl Iterator<Item = &'a Arc<T>>) -> Option<&'a T> {
        let items: Vec<_> = items.collect();
        let item = *self.rng.pick(&items)?;
        self.rng.chance(0.95).then_some(item)
    }

    fn job(&mut self) -> Option<&'a Job> {
        self.existing(self.state.jobs())
    }

    fn job_id(&mut self) -> u32 {
        self.job().map_or(99, |job| job.id.0)
    }

    fn job_name(&mut self) -> String {
        self.job().map_or("absent".to_owned(), |job| job.name.to_string())
    }

    fn node(&mut self) -> Option<&'a Node> {
        self.existing(self.state.nodes())
    }

    fn node_id(&mut self) -> u32 {
        self.node().map_or(99, |node| node.id.0)
    }

    fn node_name(&mut self) -> String {
        self.node().map_or("absent".to_owned(), |node| node.name.to_string())
    }

    /// Usually a task that passes `test`, and sometimes any other.
    fn task(&mut self, test: impl Fn(&Task) -> bool) -> Option<&'a Task> {
        let any = self.rng.chance(0.15);
        self.existing(self.state.tasks().filter(|task| any || test(task)))
    }

    fn task_id(&mut self, test: impl Fn(&Task) -> bool) -> u64 {
        self.task(test).map_or(999, |task| task.id.0)
    }

    /// The revision that a plan was made at, which is sometimes stale.
    fn seen(&mut self) -> u64 {
        let age = self.one_of(&[0, 0, 0, 0, 20]);
        self.state.applied().index.0.saturating_sub(age)
    }

    /// Any value of a protobuf enum, including those added later.
    fn enum_value<T: TryFrom<i32>>(&mut self) -> i32 {
        let values: Vec<i32> = (0..64).filter(|value| T::try_from(*value).is_ok()).collect();
        self.one_of(&values)
    }
}

fn namespace() -> String {
    "default".to_owned()
}
