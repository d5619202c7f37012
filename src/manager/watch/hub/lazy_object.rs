//! Changed objects, converted to API form and encoded on first read.
//!
//! Every manager retains recent changes, and most are never read.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use prost::Message as _;
use quorate_model::{Job, JobSpec, Manager, Node, NodeStatus, Resources, Task};
use quorate_state::{Object, Stored, access::Grants};
use quorate_wire::api::{self as pb, JobSummary, TaskSetting, change};

use super::{changes::Lookup, resources::Watched};
use crate::access::confidential;

/// An object and the derived data shown with it.
#[derive(Debug, Clone, PartialEq)]
enum Subject {
    Job(Arc<Job>, JobSummary),
    Task(Arc<Task>, TaskSetting),
    Node(Arc<Node>, Resources, u32),
    Manager(Arc<Manager>),
    Resource(Stored),
}

/// An object with a cached API encoding.
#[derive(Debug, Clone)]
pub(crate) struct LazyObject {
    subject: Subject,
    encoded: OnceLock<Bytes>,
    /// The encoding without confidential values.
    redacted: OnceLock<Bytes>,
}

impl PartialEq for LazyObject {
    /// Ignores the cached encoding.
    fn eq(&self, other: &Self) -> bool {
        self.subject == other.subject
    }
}

impl LazyObject {
    /// Returns `None` for kinds that cannot be watched.
    pub(super) fn of(
        object: &Object,
        lookup: &Lookup<'_>,
        summary: impl Fn(&Job) -> JobSummary,
    ) -> Option<Self> {
        let subject = match object {
            Object::Job(job) => Subject::Job(job.clone(), summary(job)),
            Object::Task(task) => {
                let now = task.node.and_then(|id| lookup.now.node(id));
                let setting = TaskSetting {
                    job: lookup.job(task.job).map(|job| (job.namespace.clone(), job.name.clone())),
                    node: task.node.and_then(|id| lookup.node(id)).map(|node| node.name.clone()),
                    attachment: pb::shown_attachment(lookup.now, task),
                    node_down: now.is_some_and(|node| node.status == NodeStatus::Down),
                };
                Subject::Task(task.clone(), setting)
            }
            Object::Node(node) => {
                Subject::Node(node.clone(), lookup.now.usage(node.id), lookup.now.active_task_count(node.id))
            }
            Object::Manager(manager) => Subject::Manager(manager.clone()),
            Object::Resource(stored) => Watched::of(stored).map(|_| Subject::Resource(stored.clone()))?,
            Object::Settings(_) => return None,
        };
        Some(Self { subject, encoded: OnceLock::new(), redacted: OnceLock::new() })
    }

    /// Whether a watcher with these grants gets the object without its confidential values.
    pub(crate) fn is_redacted(&self, grants: &Grants) -> bool {
        matches!(&self.subject, Subject::Job(job, _) if !confidential::are_visible(grants, job.namespace.as_str()))
    }

    /// The object as a watcher with these grants sees it.
    pub(super) fn object(&self, grants: &Grants) -> Option<change::Object> {
        let mut object = self.subject.object()?;
        if let change::Object::Job(job) = &mut object
            && self.is_redacted(grants)
        {
            pb::hide_values(job);
        }
        Some(object)
    }

    /// The encoded `Change` without its kind, shared by all watchers that see the same.
    pub(crate) fn encoded(&self, grants: &Grants) -> &Bytes {
        let cache = if self.is_redacted(grants) { &self.redacted } else { &self.encoded };
        cache.get_or_init(|| {
            let change = pb::Change { kind: pb::ChangeKind::Unspecified.into(), object: self.object(grants) };
            change.encode_to_vec().into()
        })
    }

    /// Approximate memory use, including the encoding.
    pub(super) fn weight(&self) -> usize {
        const SMALL: usize = 512;
        const EVENT: usize = 64;
        SMALL
            + match &self.subject {
                Subject::Job(job, _) => job.spec().map_or(0, |spec| text(spec)),
                Subject::Task(task, _) => {
                    task.status.reason.len()
                        + EVENT * (task.status.events.len() + task.status.containers.len())
                }
                Subject::Node(node, ..) => node
                    .facts
                    .labels
                    .iter()
                    .chain(&node.labels)
                    .map(|(key, value)| key.len() + value.len())
                    .sum(),
                Subject::Manager(_) => 0,
                Subject::Resource(stored) => stored.encode().len(),
            }
    }
}

impl Subject {
    fn object(&self) -> Option<change::Object> {
        Some(match self {
            Self::Job(job, summary) => change::Object::Job(pb::counted_job(job, summary)),
            Self::Task(task, setting) => change::Object::Task(pb::task_in(task, setting)),
            Self::Node(node, reserved, tasks) => change::Object::Node(pb::node_with(node, *reserved, *tasks)),
            Self::Resource(stored) => (Watched::of(stored)?.object)(stored)?,
            // Leadership is not part of the replicated state.
            Self::Manager(manager) => {
                let role = if manager.voter { pb::ManagerRole::Voter } else { pb::ManagerRole::Learner };
                change::Object::Manager(pb::manager(manager, role, false, None))
            }
        })
    }
}

/// The total size of the strings that can make a spec large.
fn text(spec: &JobSpec) -> usize {
    let pairs = |map: &BTreeMap<String, String>| {
        map.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    };
    let containers = spec.containers.values().map(|container| {
        let words = container.command.iter().chain(&container.args).map(String::len).sum::<usize>();
        let image = container.image.as_ref().map_or(0, String::len);
        words + image + pairs(&container.env) + container.options.encoded_len()
    });
    let options = spec.job_options.encoded_len() + spec.task_options.encoded_len();
    pairs(&spec.labels) + options + containers.sum::<usize>()
}
