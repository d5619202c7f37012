//! Watch filters. Pure logic.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{Invalid, InvalidList, Job, JobSpec, Name, Selector, TaskId};
use quorate_state::Object;

use quorate_wire::{
    api::{self as pb, namespace},
    status::{ApiError, Reason},
};

use super::{
    changes::Lookup,
    resources::{WATCHED, Watched},
    ring::Tagged,
};

/// The spec whose labels apply to a job and all of its tasks, in lists and watches: always the latest.
///
/// Changing labels replaces no tasks. If each task kept the labels of its own version, a selector could not match a
/// job together with its tasks.
pub(crate) fn labelled(job: &Job) -> Option<&Arc<JobSpec>> {
    job.spec()
}

/// The source of an object's labels. Compares by label values.
#[derive(Debug, Clone, Default)]
pub(crate) enum Labels {
    /// It has none.
    #[default]
    None,
    /// The job's labels.
    OfJob(Arc<JobSpec>),
    /// The labels of a node or resource.
    Own(Arc<BTreeMap<String, String>>),
}

impl Labels {
    fn get(&self) -> Option<&BTreeMap<String, String>> {
        match self {
            Self::None => None,
            Self::OfJob(spec) => Some(&spec.labels),
            Self::Own(labels) => Some(labels),
        }
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::OfJob(one), Self::OfJob(other)) if Arc::ptr_eq(one, other) => true,
            _ => self.get() == other.get(),
        }
    }
}

/// The attributes of an object that filters match on.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Tags {
    pub(crate) kind: pb::ObjectKind,
    /// Namespace and name of the job.
    pub(super) job: Option<(Name, Name)>,
    /// The namespace of a resource that belongs to no job.
    pub(super) namespace: Option<Name>,
    pub(super) task: Option<TaskId>,
    pub(super) node: Option<Name>,
    pub(crate) labels: Labels,
}

impl Tags {
    /// Returns `None` for kinds that cannot be watched.
    pub(super) fn of(object: &Object, lookup: &Lookup<'_>) -> Option<Self> {
        let of_job = |job: &Arc<Job>| labelled(job).map_or(Labels::None, |spec| Labels::OfJob(spec.clone()));
        Some(match object {
            Object::Job(job) => Self {
                kind: pb::ObjectKind::Job,
                job: Some((job.namespace.clone(), job.name.clone())),
                labels: of_job(job),
                ..Self::default()
            },
            Object::Task(task) => {
                let job = lookup.job(task.job);
                let node = task.node.and_then(|id| lookup.node(id));
                Self {
                    kind: pb::ObjectKind::Task,
                    job: job.map(|job| (job.namespace.clone(), job.name.clone())),
                    namespace: None,
                    task: Some(task.id),
                    node: node.map(|node| node.name.clone()),
                    labels: job.map_or(Labels::None, of_job),
                }
            }
            Object::Node(node) => Self {
                kind: pb::ObjectKind::Node,
                node: Some(node.name.clone()),
                labels: Labels::Own(Arc::new(node.all_labels())),
                ..Self::default()
            },
            Object::Manager(_) => Self { kind: pb::ObjectKind::Manager, ..Self::default() },
            Object::Resource(stored) => {
                let watched = Watched::of(stored)?;
                if let Some((namespace, labels)) = (watched.scope)(stored) {
                    let namespace = namespace.parse().ok();
                    let labels = Labels::Own(Arc::new(labels.clone()));
                    return Some(Self { kind: watched.kind, namespace, labels, ..Self::default() });
                }
                let job = (watched.job)(stored).and_then(|id| lookup.job(id));
                Self {
                    kind: watched.kind,
                    job: job.map(|job| (job.namespace.clone(), job.name.clone())),
                    labels: job.map_or(Labels::None, of_job),
                    ..Self::default()
                }
            }
            Object::Settings(_) => return None,
        })
    }
}

/// A validated watch filter. Every condition must match.
#[derive(Debug, Clone)]
pub(crate) struct Filter {
    kinds: Vec<pb::ObjectKind>,
    pub(super) namespace: Option<Name>,
    /// Never without a namespace.
    pub(super) job: Option<Name>,
    pub(super) task: Option<TaskId>,
    pub(super) node: Option<Name>,
    selector: Option<Selector>,
}

impl Filter {
    /// Validates a request.
    ///
    /// # Errors
    /// `ARGUMENT_INVALID` with all fields that are wrong.
    pub(crate) fn read(request: &pb::WatchRequest) -> Result<Self, ApiError> {
        let mut wrong = InvalidList::default();
        let mut kinds = Vec::new();
        for (i, kind) in request.kinds.iter().enumerate() {
            match pb::ObjectKind::try_from(*kind) {
                Ok(pb::ObjectKind::Unspecified) | Err(_) => {
                    wrong.push(
                        format!("kinds[{i}]"),
                        format!("unknown kind {kind}: use job, task, node, manager, deployment, network, service or volume"),
                    );
                }
                Ok(kind) => kinds.push(kind),
            }
        }
        let mut name = |path: &str, text: &str| match text {
            "" => None,
            text => Name::parse(path, text).map_err(|invalid| wrong.0.push(invalid)).ok(),
        };
        let job = name("job", &request.job);
        let node = name("node", &request.node);
        let task = match request.task.as_str() {
            "" => None,
            text => text
                .parse()
                .map_err(|_| {
                    wrong.push("task", format!("invalid task ID {text:?}: expected an ID such as t42"))
                })
                .ok(),
        };
        let selector = match request.selector.as_str() {
            "" => None,
            text => Selector::parse("selector", text).map_err(|invalid: Invalid| wrong.0.push(invalid)).ok(),
        };
        // An empty namespace means the default one if a job is named, and all namespaces otherwise.
        let all = request.namespace.is_empty() && job.is_none();
        let namespace = if all { None } else { Some(namespace(&request.namespace)?) };
        if !wrong.0.is_empty() {
            return Err(ApiError::invalid(Reason::ArgumentInvalid, "the request", wrong));
        }
        Ok(Self { kinds, namespace, job, task, node, selector })
    }

    /// The change as this watcher sees it. An object that starts matching appears created, and one that stops
    /// matching appears deleted.
    pub(crate) fn sees(&self, tagged: &Tagged) -> Option<pb::ChangeKind> {
        let kind = tagged.kind;
        let is = self.matches(&tagged.tags);
        let was = tagged.was.as_deref().map_or(is, |was| self.matches(was));
        match (was, is) {
            (true, true) => (!tagged.same).then_some(kind),
            (true, false) => Some(pb::ChangeKind::Deleted),
            (false, true) => Some(pb::ChangeKind::Created),
            (false, false) => None,
        }
    }

    /// Whether objects of this kind can match.
    pub(super) fn wants(&self, kind: pb::ObjectKind) -> bool {
        (self.kinds.is_empty() && WATCHED.iter().all(|watched| watched.kind != kind))
            || self.kinds.contains(&kind)
    }

    /// Whether the object matches.
    pub(crate) fn matches(&self, tags: &Tags) -> bool {
        let same = |wanted: &Option<Name>, has: Option<&Name>| wanted.is_none() || wanted.as_ref() == has;
        self.wants(tags.kind)
            && same(
                &self.namespace,
                tags.job.as_ref().map(|(namespace, _)| namespace).or(tags.namespace.as_ref()),
            )
            && same(&self.job, tags.job.as_ref().map(|(_, name)| name))
            && (self.task.is_none() || self.task == tags.task)
            && same(&self.node, tags.node.as_ref())
            && self
                .selector
                .as_ref()
                .is_none_or(|selector| tags.labels.get().is_some_and(|labels| selector.matches(labels)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(request: pb::WatchRequest) -> Filter {
        Filter::read(&request).unwrap()
    }

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    #[test]
    fn filters_exclude_kinds_they_do_not_apply_to() {
        let task = Tags {
            kind: pb::ObjectKind::Task,
            job: Some((name("default"), name("web"))),
            namespace: None,
            task: Some(TaskId(4)),
            node: Some(name("n1")),
            labels: Labels::None,
        };
        let node = Tags { kind: pb::ObjectKind::Node, node: Some(name("n1")), ..Tags::default() };
        let manager = Tags { kind: pb::ObjectKind::Manager, ..Tags::default() };
        let table = [
            (pb::WatchRequest::default(), [true, true, true]),
            (pb::WatchRequest { kinds: vec![3], ..Default::default() }, [false, true, false]),
            (pb::WatchRequest { namespace: "default".into(), ..Default::default() }, [true, false, false]),
            (pb::WatchRequest { job: "web".into(), ..Default::default() }, [true, false, false]),
            (pb::WatchRequest { job: "web".into(), namespace: "x".into(), ..Default::default() }, [false; 3]),
            (pb::WatchRequest { task: "t4".into(), ..Default::default() }, [true, false, false]),
            (pb::WatchRequest { node: "n1".into(), ..Default::default() }, [true, true, false]),
            (pb::WatchRequest { selector: "a=b".into(), ..Default::default() }, [false; 3]),
        ];
        for (request, wanted) in table {
            let filter = filter(request.clone());
            assert_eq!([&task, &node, &manager].map(|tags| filter.matches(tags)), wanted, "{request:?}");
        }
    }

    #[test]
    fn all_mistakes_are_named_at_once() {
        let request = pb::WatchRequest {
            kinds: vec![1, 0, 77],
            job: "No Name".into(),
            task: "x42".into(),
            selector: "=".into(),
            ..Default::default()
        };
        let error = Filter::read(&request).unwrap_err();
        let paths: Vec<_> = error.violations.0.iter().map(|v| v.path.as_str()).collect();
        assert_eq!(error.reason, Reason::ArgumentInvalid);
        assert_eq!(&paths[..4], ["kinds[1]", "kinds[2]", "job", "task"]);
        assert!(paths[4].starts_with("selector"), "{paths:?}");
    }
}
