//! Jobs: what users submit.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_base::time::Timestamp;

use crate::{
    Constraint, ContainerSpec, ImagePull, InvalidList, JobId, JobOptions, JobVersion, Name, Port,
    ReschedulePolicy, Resources, RestartPolicy, Revision, Strategy, Task, TaskOptions, TraceContext, Volume,
    node::check_labels, policy,
};

/// The maximum replicas, completions or parallelism of one job.
pub const MAX_TASKS_PER_JOB: u32 = 1_000_000;
/// The maximum size of an encoded spec.
pub const MAX_SPEC_BYTES: usize = 1 << 20;
/// The job label that holds the name of a Compose service as written.
pub const SERVICE_LABEL: &str = "quorate.service";
/// How long after an edit new tasks join its trace. Chosen to outlast a rollout.
const TRACED: Duration = Duration::from_secs(3600);
/// The maximum number of constraints, ports, volumes or mounts of one job.
pub(crate) const MAX_ITEMS: usize = 256;

/// What kind of work a job is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobKind {
    /// A number of replicas that always run.
    Service {
        /// The number of tasks.
        replicas: u32,
    },
    /// Tasks that run to completion.
    Batch {
        /// The number of successful runs required.
        completions: u32,
        /// The maximum number of concurrent tasks.
        parallelism: u32,
    },
    /// One task that always runs on each eligible node. Its slot is the node's id.
    Global,
    /// One task that runs to completion on each eligible node. Its slot is the node's id.
    GlobalBatch,
}

impl JobKind {
    /// A job of up to this many replicas has a task for each, whether or not it fits.
    pub const MAX_EAGER_REPLICAS: u32 = 1_000;

    /// Whether its tasks run to completion.
    #[must_use]
    pub fn is_batch(self) -> bool {
        matches!(self, Self::Batch { .. } | Self::GlobalBatch)
    }

    /// Whether it has one task per eligible node.
    #[must_use]
    pub fn is_global(self) -> bool {
        matches!(self, Self::Global | Self::GlobalBatch)
    }

    /// The spelling used in job files.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Service { .. } => "service",
            Self::Batch { .. } => "batch",
            Self::Global => "global",
            Self::GlobalBatch => "global-batch",
        }
    }

    /// Whether they differ in counts at most.
    #[must_use]
    pub fn same_type(self, other: Self) -> bool {
        self.as_str() == other.as_str()
    }

    /// The desired number of concurrent tasks before any has finished; 0 if the nodes determine it.
    #[must_use]
    pub fn width(self) -> u32 {
        match self {
            Self::Service { replicas } => replicas,
            Self::Batch { completions, parallelism } => completions.min(parallelism),
            Self::Global | Self::GlobalBatch => 0,
        }
    }

    /// Whether its replicas get their tasks only as there is room for them.
    #[must_use]
    pub fn defers_replicas(self) -> bool {
        self.width() > Self::MAX_EAGER_REPLICAS
    }
}

/// Placement constraints and preferences.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Placement {
    /// A node must satisfy all of these.
    pub constraints: Vec<Constraint>,
    /// The maximum number of this job's tasks on one node; 0 means unlimited.
    pub max_per_node: u32,
    /// How nodes are preferred; `None` = the cluster's default.
    pub strategy: Option<Strategy>,
}

impl Placement {
    /// The first constraint that `node` does not satisfy, including the one that keeps jobs out of pools.
    #[must_use]
    pub fn violated_by(&self, node: &crate::Node) -> Option<&Constraint> {
        self.effective_constraints().find(|constraint| !constraint.holds(node))
    }
}

/// A job as the user wrote it, validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobSpec {
    /// Namespace.
    pub namespace: Name,
    /// Name, unique in the namespace.
    pub name: Name,
    /// Service or batch.
    pub kind: JobKind,
    /// 1–100; the higher is placed first.
    pub priority: u8,
    /// The user's labels.
    pub labels: BTreeMap<String, String>,
    /// Placement rules.
    pub placement: Placement,
    /// Restarts on the node.
    pub restart: RestartPolicy,
    /// Replacement by the leader.
    pub reschedule: ReschedulePolicy,
    /// Ports by name.
    pub ports: BTreeMap<Name, Port>,
    /// Volumes by name.
    pub volumes: BTreeMap<Name, Volume>,
    /// Containers by name; this version runs exactly one. Boxed because a B-tree node allocates space for eleven
    /// values.
    pub containers: BTreeMap<Name, Box<ContainerSpec>>,
    /// The task-level fields defined in `options.proto`.
    pub task_options: TaskOptions,
    /// The fields of `options.proto` that only managers act on.
    pub job_options: JobOptions,
}

impl JobSpec {
    /// Checks every rule.
    ///
    /// # Errors
    /// All violations at once, with the paths of the job file.
    pub fn validate(&self) -> Result<(), InvalidList> {
        let mut out = InvalidList::default();
        self.check_kind(&mut out);
        if !(1..=100).contains(&self.priority) {
            out.push("priority", format!("{} is out of range: 1 to 100", self.priority));
        }
        check_labels("labels", &self.labels, &mut out);
        for (path, count) in [
            ("placement.constraints", self.placement.constraints.len()),
            ("ports", self.ports.len()),
            ("volumes", self.volumes.len()),
        ] {
            if count > MAX_ITEMS {
                out.push(path, format!("too many entries: {count}, at most {MAX_ITEMS}"));
            }
        }
        policy::check(&self.restart, &self.reschedule, &mut out);
        self.check_ports(&mut out);
        self.check_volumes(&mut out);
        crate::volume::check(self, &mut out);
        crate::group::check(&self.containers, &mut out);
        for (name, container) in &self.containers {
            container.check(&format!("containers.{name}"), &self.volumes, &mut out);
        }
        self.check_options(&mut out);
        out.into_result()
    }

    fn check_kind(&self, out: &mut InvalidList) {
        // A rejected `ScaleJob` stores this message in the replicated state, so it must not change.
        let mut bound = |path: &str, value: u32, least: u32| {
            if !(least..=MAX_TASKS_PER_JOB).contains(&value) {
                out.push(path, format!("{value} is out of range: {least} to {MAX_TASKS_PER_JOB}"));
            }
        };
        match self.kind {
            JobKind::Service { replicas } => bound("replicas", replicas, 0),
            JobKind::Batch { completions, parallelism } => {
                bound("completions", completions, 1);
                bound("parallelism", parallelism, 1);
            }
            JobKind::Global | JobKind::GlobalBatch => {}
        }
    }

    fn check_volumes(&self, out: &mut InvalidList) {
        for (name, volume) in &self.volumes {
            match volume {
                Volume::Bind { source } if !source.starts_with('/') => {
                    out.push(
                        format!("volumes.{name}.source"),
                        format!("{source:?} must be an absolute path"),
                    );
                }
                Volume::Named { source, .. } if source.is_empty() || source.contains('/') => {
                    out.push(format!("volumes.{name}.source"), format!("invalid volume name {source:?}"));
                }
                Volume::Bind { .. } | Volume::Named { .. } | Volume::Tmpfs { .. } => {}
            }
        }
    }

    /// What one task reserves: the sum over its containers.
    #[must_use]
    pub fn reserve(&self) -> Resources {
        self.containers.values().fold(Resources::default(), |sum, c| sum.plus(c.reserve))
    }

    /// Whether the specs are equal as the user wrote them. Resolved digests are ignored, unless the image is pulled
    /// before every start: then the user wants the tag's current digest.
    #[must_use]
    pub fn written_like(&self, other: &Self) -> bool {
        let bare = |spec: &Self| {
            let mut spec = spec.clone();
            for container in spec.containers.values_mut().filter(|c| c.pull != ImagePull::Always) {
                container.digest = None;
            }
            spec
        };
        self == other || bare(self) == bare(other)
    }

    /// Whether `other` would run identical tasks: only counts, metadata and what managers act on differ.
    ///
    /// If so, an update replaces no task.
    #[must_use]
    pub fn runs_like(&self, other: &Self) -> bool {
        // No `..` here: a new field does not compile until it is compared or explicitly ignored.
        let Self {
            namespace: _,
            name: _,
            kind,
            priority: _,
            labels: _,
            reschedule: _,
            placement: _,
            restart,
            ports,
            volumes,
            containers,
            task_options,
            job_options: _,
        } = self;
        kind.same_type(other.kind)
            && *containers == other.containers
            && *ports == other.ports
            && *volumes == other.volumes
            && *restart == other.restart
            && self.single_instance() == other.single_instance()
            && *task_options == other.task_options
    }

    /// Whether its tasks may stay under `next`. Pinning an image that had no digest affects only new tasks.
    #[must_use]
    pub fn satisfies(&self, next: &Self) -> bool {
        let mut pinned = self.clone();
        for (name, container) in &mut pinned.containers {
            if container.digest.is_none() && container.pull != ImagePull::Always {
                container.digest = next.containers.get(name).and_then(|new| new.digest.clone());
            }
        }
        pinned.runs_like(next)
    }
}

/// A job's lifecycle status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum JobStatus {
    /// Its tasks should run.
    #[default]
    Active,
    /// A batch that reached its completions.
    Complete,
    /// A batch that exhausted its reschedule attempts.
    Failed,
    /// Stopped by a user.
    Stopped,
    /// Stopped by a user; deleted once its tasks are gone.
    Purging,
}

impl JobStatus {
    /// The lower-case display name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Complete => "complete",
            Self::Failed => "failed",
            Self::Stopped => "stopped",
            Self::Purging => "purging",
        }
    }

    /// Whether its tasks should run.
    #[must_use]
    pub fn wants_tasks(self) -> bool {
        self == Self::Active
    }
}

/// The origin and outcome of one version of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionInfo {
    /// Which version.
    pub version: JobVersion,
    /// Who made it.
    pub author: Arc<str>,
    /// When it was made.
    pub at: Timestamp,
    /// Whether it was deployed successfully.
    pub stable: bool,
    /// What made it, such as `scaled to 3`.
    pub cause: Arc<str>,
}

/// A job in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// Dense number.
    pub id: JobId,
    /// Namespace; never changes.
    pub namespace: Name,
    /// Name; never changes.
    pub name: Name,
    /// Newest version.
    pub version: JobVersion,
    /// The oldest version whose tasks run like the newest one's: those are not replaced.
    pub same_since: JobVersion,
    /// Earlier versions that run like the newest one, as after a rollback.
    pub also_current: Vec<JobVersion>,
    /// The entries of `specs` that were made since cluster version 2, oldest first.
    pub history: Vec<VersionInfo>,
    /// Specifications by version: the newest ones and all that tasks still run.
    pub specs: BTreeMap<JobVersion, Arc<JobSpec>>,
    /// Lifecycle status.
    pub status: JobStatus,
    /// For a batch, the number of successful runs, including removed tasks.
    pub succeeded: u32,
    /// The number of failed tasks, including removed ones.
    pub failed: u32,
    /// Revision of creation.
    pub created: Revision,
    /// The revision of the last user edit, used as the etag. Task completions do not change it.
    pub edited: Revision,
    /// Who edited it last, by principal.
    pub edited_by: Arc<str>,
    /// When it was edited last.
    pub edited_at: Timestamp,
    /// Trace that the last edit belongs to.
    pub trace: Option<TraceContext>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When its specification or status changed last.
    pub changed_at: Timestamp,
    /// Revision of the last change.
    pub changed: Revision,
}

impl Job {
    /// The newest specification.
    ///
    /// The state machine keeps it as long as the job; `None` would mean a corrupt snapshot.
    #[must_use]
    pub fn spec(&self) -> Option<&Arc<JobSpec>> {
        self.specs.get(&self.version)
    }

    /// `namespace/name`
    #[must_use]
    pub fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// Whether a task of `version` is up to date.
    #[must_use]
    pub fn is_current(&self, version: JobVersion) -> bool {
        version >= self.same_since || self.also_current.contains(&version)
    }

    /// The history entry of a version.
    #[must_use]
    pub fn version_info(&self, version: JobVersion) -> Option<&VersionInfo> {
        self.history.iter().find(|info| info.version == version)
    }

    /// The spec whose placement and rescheduling rules apply to tasks of `version`: the newest, unless they are
    /// outdated.
    #[must_use]
    pub fn rules_for(&self, version: JobVersion) -> Option<&Arc<JobSpec>> {
        if self.is_current(version) {
            return self.spec();
        }
        let own = self.specs.get(&version)?;
        let later = self.specs.range(version..self.same_since).skip(1).map(|(_, spec)| spec);
        Some(later.filter(|spec| spec.runs_like(own)).last().unwrap_or(own))
    }

    /// The trace of the job's last edit, if that edit caused `task`. A much later replacement is not part of that
    /// request.
    #[must_use]
    pub fn trace_of(&self, task: &Task) -> Option<TraceContext> {
        let caused = task.created_at >= self.edited_at
            && task.created_at.since(self.edited_at) <= TRACED
            && self.is_current(task.version);
        self.trace.filter(|_| caused)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{Limits, RestartCondition, RuntimeKind};

    pub(crate) fn service(replicas: u32) -> JobSpec {
        let container = ContainerSpec {
            image: Some("web:1".into()),
            reserve: Resources { cpu_millis: 100, memory_bytes: 32 << 20 },
            ..ContainerSpec::default()
        };
        JobSpec {
            namespace: Name::default_namespace(),
            name: "web".parse().unwrap(),
            kind: JobKind::Service { replicas },
            priority: 50,
            labels: BTreeMap::new(),
            placement: Placement::default(),
            restart: RestartPolicy::default(),
            reschedule: ReschedulePolicy::default(),
            ports: BTreeMap::new(),
            volumes: BTreeMap::new(),
            containers: [("app".parse().unwrap(), Box::new(container))].into(),
            task_options: TaskOptions::default(),
            job_options: JobOptions::default(),
        }
    }

    pub(crate) fn paths(spec: &JobSpec) -> Vec<String> {
        spec.validate().err().map(|l| l.0.into_iter().map(|i| i.path).collect()).unwrap_or_default()
    }

    #[test]
    fn a_plain_service_is_legal() {
        assert_eq!(paths(&service(3)), Vec::<String>::new());
    }

    #[test]
    fn every_broken_rule_is_reported_at_its_path() {
        let mut spec = service(MAX_TASKS_PER_JOB + 1);
        spec.priority = 0;
        spec.restart.delay = std::time::Duration::from_secs(120);
        spec.restart.condition = RestartCondition::Never;
        let port = Port { container: 80, host: Some(8080), udp: false, options: Default::default() };
        spec.ports = [("a".parse().unwrap(), port.clone()), ("b".parse().unwrap(), port)].into();
        spec.volumes = [("v".parse().unwrap(), Volume::Bind { source: "rel".into() })].into();
        let app = spec.containers.values_mut().next().unwrap();
        app.image = None;
        app.workdir = Some("x".into());
        app.limit = Limits { cpu_millis: 50, ..Limits::default() };
        app.stop.signal = "TERM".into();
        assert_eq!(
            paths(&spec),
            [
                "replicas",
                "priority",
                "restart.delay",
                "ports.b.publish.port",
                "volumes.v.source",
                "containers.app.image",
                "containers.app.workdir",
                "containers.app.resources.reserve.cpu",
                "containers.app.stop.signal",
            ]
        );
    }

    #[test]
    fn the_process_runtime_refuses_what_it_cannot_do() {
        let mut spec = service(1);
        let app = spec.containers.values_mut().next().unwrap();
        app.runtime = RuntimeKind::Process;
        app.limit.memory_bytes = 64 << 20;
        assert_eq!(paths(&spec), ["containers.app.image", "containers.app.command"]);
    }

    #[test]
    fn scaling_replaces_nothing_and_a_new_image_does() {
        let old = service(1);
        assert!(old.runs_like(&service(5)));
        let mut new = service(1);
        new.containers.values_mut().next().unwrap().image = Some("web:2".into());
        assert!(!old.runs_like(&new));
    }
}
