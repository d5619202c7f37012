//! What is not in effect of a commit whose run has succeeded: files that were not delivered, and the promise to survive the
//! loss of a node. It reads only the stack's own objects, since a listing asks for every source.

use quorate_model::{Job, Name};
use quorate_state::{
    State,
    pb::SourceRecord,
    promise,
    source::running,
    volume::{
        groups::{self, Group},
        standby,
    },
};

use crate::{
    conditions::{command, files},
    volumes::{
        first_name,
        standby::{
            problems::{self, Reason},
            warnings::subject,
        },
    },
};

/// Bounds the lines of one source.
const MAX_LINES: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Shortfall {
    /// What needs a user, in one line each.
    pub(super) lines: Vec<String>,
    /// The data whose first standby copy is being made.
    copying: Vec<String>,
}

impl Shortfall {
    /// Empty while a run is changing the stack.
    pub(super) fn of(view: &State, source: &SourceRecord) -> Self {
        let mut shortfall = Self::default();
        let Ok(namespace) = source.namespace.parse::<Name>() else { return shortfall };
        if source.deployed_commit.is_empty() || source.is_unsettled || running(source).is_some() {
            return shortfall;
        }
        let services = view.stack_services(&namespace, &source.name).filter(|job| !view.is_retiring(job));
        let mut jobs: Vec<&Job> = services.map(AsRef::as_ref).collect();
        for job in &jobs {
            let line = |paths| format!("job {} did not get {paths}: a container's version stays", job.name);
            shortfall.lines.extend(files::undelivered(view, job).map(line));
        }
        jobs.retain(|job| promise::is_made_by(job));
        if !jobs.is_empty() {
            shortfall.add_promise(view, source, &jobs);
        }
        shortfall.lines.truncate(MAX_LINES);
        shortfall
    }

    fn add_promise(&mut self, view: &State, source: &SourceRecord, jobs: &[&Job]) {
        let broken = promise::broken_by_stack(view, &source.namespace, &source.name);
        // The leader records a broken promise only after a while, and a copy that is on its way much later.
        let mut missing = Vec::new();
        for group in
            groups::of_jobs(view, &source.namespace, jobs).iter().filter(|group| !has_copy(view, group))
        {
            match problems::of_standby(view, &source.namespace, group, view.now()) {
                Some((Reason::Copying | Reason::Limited, _)) => self.copying.push(subject(group)),
                Some((_, why)) => {
                    missing.push(format!("{} would not survive the loss of its node: {why}", subject(group)))
                }
                None => {}
            }
        }
        match broken {
            Some(broken) if broken.service.is_empty() => {
                self.lines.push(format!("the stack would not survive {}", broken.message));
            }
            Some(broken) => {
                self.lines.push(format!("service {} would not survive {}", broken.service, broken.message))
            }
            None => self.lines.extend(missing),
        }
    }

    /// The end of the message of a source that has [`Self::lines`].
    pub(super) fn advice(&self, source: &SourceRecord) -> Option<String> {
        let first = self.lines.first()?;
        let status = command(&source.namespace, &format!("status --stack {}", source.name));
        Some(format!("{first}. For the remedy, run: {status}"))
    }

    /// What the cluster is still doing for the commit.
    pub(super) fn awaited(&self) -> Option<String> {
        let first = self.copying.first()?;
        Some(match self.copying.len() - 1 {
            0 => format!("the first standby copy of {first} is being made"),
            others => format!("the first standby copies of {first} and {others} more are being made"),
        })
    }
}

fn has_copy<'a>(view: &'a State, group: &Group<'a>) -> bool {
    standby::promotable(view, group, first_name(group))
        .is_ok_and(|set| set.lacks(group).is_none() && !set.is_behind(group))
}
