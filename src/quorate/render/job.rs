//! Jobs.

use quorate_base::Timestamp;
use quorate_wire::api::job_spec::Kind;
use quorate_wire::api::verdict::words::{self, ended_without_failure, has_exited};
pub(crate) use quorate_wire::api::verdict::words::{completions, job_status as status, main_container};
use quorate_wire::api::{Job, JobStatus, Task, TaskCounts};
use quorate_wire::common::moment;

use super::deployment;
use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Key, Layout, column, draw};
use super::words::{NONE, ago, flow, job_name, since};

const GAVE_UP: &str = "gave up";

pub(crate) const COLUMNS: &[Column<Job>] = &[
    column("namespace", "NAMESPACE", Align::Left, Keep::Wide, |job, _| job.namespace.as_str().into()),
    column("name", "JOB", Align::Left, Keep::Always, |job, _| {
        Cell::from(job_name(&job.namespace, &job.name)).by(Key::Word(job.name.clone()))
    }),
    column("type", "TYPE", Align::Left, Keep::Until(3), |job, _| kind(job).into()),
    column("status", "STATUS", Align::Left, Keep::Always, |job, _| Cell::from(status(job)).tint(tint(job))),
    column("tasks", "TASKS", Align::Left, Keep::Shorten(14), |job, _| tasks(job).into()),
    column("version", "VER", Align::Right, Keep::Until(4), |job, _| Cell::number(job.version)),
    column("image", "IMAGE", Align::Left, Keep::Shorten(12), |job, _| image(job).into()),
    column("priority", "PRIORITY", Align::Right, Keep::Wide, |job, _| {
        Cell::number(job.spec.as_ref().map_or(0, |spec| spec.priority))
    }),
    column("etag", "ETAG", Align::Left, Keep::Wide, |job, _| job.etag.as_str().into()),
    column("editor", "EDITOR", Align::Left, Keep::Wide, |job, _| job.edited_by.as_str().into()),
    column("revision", "REVISION", Align::Right, Keep::Wide, |job, _| Cell::number(job.revision)),
    column("changed", "CHANGED", Align::Right, Keep::Wide, |job, now| ago(job.update_time.as_ref(), now)),
    column("age", "AGE", Align::Right, Keep::Until(2), |job, now| ago(job.create_time.as_ref(), now)),
];

pub(crate) fn table(jobs: &[Job], layout: &Layout, now: Timestamp) -> Result<String, String> {
    let text = draw(COLUMNS, jobs, layout, now)?;
    Ok(if jobs.is_empty() { "no jobs".to_owned() } else { text })
}

pub(super) fn tint(job: &Job) -> Tint {
    let counts = job.counts.unwrap_or_default();
    match job.status() {
        JobStatus::Failed => Tint::Bad,
        _ if has_exited(job) => Tint::None,
        _ if counts.given_up + counts.crash_looping > 0 || status(job) == "deploy-failed" => Tint::Bad,
        JobStatus::Active if status(job) == "active" => Tint::Good,
        JobStatus::Active | JobStatus::Purging => Tint::Warn,
        _ => Tint::None,
    }
}

/// Renders a job and its tasks.
pub(crate) fn details(
    job: &Job,
    tasks_of_job: &[Task],
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    let parts = [
        format!("job {}/{}: {}", job.namespace, job.name, kind(job)),
        layout.style.tint(tint(job), &status(job)),
        format!("version {}", job.version),
        tasks(job),
        format!(
            "created {} ago, changed {} ago",
            since(job.create_time.as_ref(), now, moment),
            since(job.update_time.as_ref(), now, moment)
        ),
    ];
    let mut out = flow(parts.iter().map(String::as_str), " · ", "  ", layout.width);
    out.push_str(&format!("\netag {}", job.etag));
    out.push_str(&super::run::details(job));
    let notable = job
        .deployment
        .iter()
        .filter(|_| job.status() == JobStatus::Active && !job.converged && job.waiting_for.is_empty());
    for one in notable {
        out.push_str(&format!("\ndeployment {}: {}", deployment::name(one), deployment::summary(one)));
        for step in deployment::next_steps(one) {
            out.push_str(&format!("\n  {step}"));
        }
    }
    if let Some(nodes) = job.nodes_waiting_for_quota {
        out.push_str(&format!("\n{}", super::quota::waiting(nodes)));
    }
    for dependency in &job.waiting_for {
        out.push_str(&format!("\nwaiting for {dependency}"));
    }
    if !tasks_of_job.is_empty() {
        let rows = super::task::rows(tasks_of_job, super::task::Show::Slots, now);
        out.push_str(&format!("\n\n{}", super::task::table(&rows, layout, now)?));
    }
    Ok(out)
}

/// The job type, as in job files.
pub(crate) fn kind(job: &Job) -> &'static str {
    match job.spec.as_ref().and_then(|spec| spec.kind.as_ref()) {
        Some(Kind::Service(_)) => "service",
        Some(Kind::Batch(_)) => "batch",
        Some(Kind::Global(_)) => "global",
        Some(Kind::GlobalBatch(_)) => "global-batch",
        None => NONE,
    }
}

/// Counts of tasks: `4/6`, of a batch `3/5 done, 2 running`.
pub(crate) fn tasks(job: &Job) -> String {
    if let Some(summary) = super::run::summary(job) {
        return summary;
    }
    let counts = job.counts.unwrap_or_default();
    let up = counts.running + counts.outdated;
    let mut out = match completions(job) {
        Some(completions) if up > 0 => format!("{}/{completions} done, {up} running", counts.succeeded),
        Some(completions) => format!("{}/{completions} done", counts.succeeded),
        None => format!("{up}/{}", counts.desired),
    };
    for (count, what) in others(&counts) {
        let what = if what == GAVE_UP && ended_without_failure(job) { "exited" } else { what };
        out.push_str(&format!(", {count} {what}"));
    }
    out
}

/// Non-zero counts of tasks in other states.
pub(crate) fn others(counts: &TaskCounts) -> impl Iterator<Item = (u32, &'static str)> {
    [
        (counts.pending, "pending"),
        (counts.starting, "starting"),
        (counts.stopping, "stopping"),
        (counts.outdated, "outdated"),
        (counts.unready, "not ready"),
        (counts.unknown, "unknown"),
        (counts.crash_looping, "crash-looping"),
        (counts.given_up, GAVE_UP),
    ]
    .into_iter()
    .filter(|(count, _)| *count > 0)
}

/// The image of the main container, or its program.
pub(super) fn image(job: &Job) -> String {
    words::image(job).unwrap_or(NONE).to_owned()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::render::task::tests::{NOW, task};
    use quorate_wire::api::{BatchSpec, JobSpec, ServiceSpec, TaskState};
    use quorate_wire::common::{ContainerSpec, timestamp};

    pub(crate) fn service(name: &str, counts: TaskCounts) -> Job {
        let container = ContainerSpec { image: "nginx:1.27".into(), ..ContainerSpec::default() };
        Job {
            namespace: "default".into(),
            name: name.into(),
            version: 8,
            status: JobStatus::Active.into(),
            spec: Some(JobSpec {
                kind: Some(Kind::Service(ServiceSpec { replicas: counts.desired })),
                containers: [("app".to_owned(), container)].into(),
                ..JobSpec::default()
            }),
            converged: counts.running == counts.desired,
            counts: Some(counts),
            etag: "W/\"42\"".into(),
            create_time: Some(timestamp(Timestamp::from_millis(NOW.as_millis() - 7_200_000))),
            update_time: Some(timestamp(Timestamp::from_millis(NOW.as_millis() - 5_000))),
            ..Job::default()
        }
    }

    pub(crate) fn batch() -> Job {
        let counts = TaskCounts { desired: 2, running: 2, succeeded: 3, ..TaskCounts::default() };
        let mut job = service("thumbs", counts);
        job.namespace = "shop".into();
        job.converged = false;
        if let Some(spec) = &mut job.spec {
            spec.kind = Some(Kind::Batch(BatchSpec { completions: 5, parallelism: 2 }));
        }
        job
    }

    #[test]
    fn jobs_show_running_and_desired_counts() {
        let counts = TaskCounts { desired: 6, running: 4, pending: 1, starting: 1, ..TaskCounts::default() };
        let done = TaskCounts { desired: 3, running: 3, ..TaskCounts::default() };
        assert_eq!(
            table(&[service("web", counts), service("api", done), batch()], &Layout::plain(), NOW).unwrap(),
            "\
JOB          TYPE     STATUS      TASKS                       VER  IMAGE         AGE
web          service  converging  4/6, 1 pending, 1 starting    8  nginx:1.27  2h00m
api          service  active      3/3                           8  nginx:1.27  2h00m
shop/thumbs  batch    active      3/5 done, 2 running           8  nginx:1.27  2h00m"
        );
        assert_eq!(table(&[], &Layout::plain(), NOW).unwrap(), "no jobs");
    }

    #[test]
    fn a_service_that_exited_with_0_has_not_given_up() {
        let shown = |running, failed, has_failed| {
            let counts =
                TaskCounts { desired: running + 1, running, given_up: 1, failed, ..TaskCounts::default() };
            let job = Job { has_failed, ..service("once", counts) };
            (format!("{} {}", status(&job), tasks(&job)), tint(&job))
        };
        assert_eq!(shown(0, 0, false), ("exited 0/1, 1 exited".to_owned(), Tint::None));
        assert_eq!(shown(0, 2, false).0, "exited 0/1, 1 exited", "it succeeded at the third attempt");
        assert_eq!(shown(1, 0, true).0, "converging 1/2, 1 exited");
        assert_eq!(shown(0, 1, true), ("converging 0/1, 1 gave up".to_owned(), Tint::Bad));
    }

    #[test]
    fn a_job_is_shown_with_its_tasks() {
        let counts = TaskCounts { desired: 1, running: 1, ..TaskCounts::default() };
        assert_eq!(
            details(&service("web", counts), &[task(1, 0, TaskState::Running)], &Layout::plain(), NOW)
                .unwrap(),
            "\
job default/web: service · active · version 8 · 1/1 · created 2h00m ago, changed 5s ago
etag W/\"42\"

ID  TASK    NODE  DESIRED  STATE    VER  RESTARTS  AGE
t1  web[0]  n01   run      running    8         0   2m"
        );
    }
}
