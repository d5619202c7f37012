//! Keeps a container from starting on data that another one writes, unless a job that is meant to run shares that data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::volume::{bind_device, is_system_path};
use quorate_model::{Mount, TaskId, Volume};
use quorate_runtime::docker::{Mounter, WritableMount};
use quorate_runtime::{Fault, Unit, Work, within};

use super::Volumes;
use super::loss::TEMPORARY;
use super::mounts::resolve;

/// Links are resolved for at most this long, because any container may have a network file system that hangs.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// A volume or a path that should have one writer.
#[derive(Debug, Clone, Default)]
pub(super) struct Data {
    /// How a message names it.
    pub(super) title: String,
    /// Its name in the engine. Empty for a path.
    pub(super) volume: String,
    pub(super) path: Option<PathBuf>,
    /// The tasks that may have a part of it mounted, which the engine does not show.
    pub(super) tasks: Vec<TaskId>,
    /// Whether a mount of a directory above it does not count.
    pub(super) ignores_outer_mounts: bool,
}

impl Data {
    /// An absolute path, or the name of a volume of the engine.
    pub(super) fn at(location: &str) -> Self {
        let title = location.to_owned();
        if location.starts_with('/') {
            Self { title, path: Some(location.into()), ..Self::default() }
        } else {
            Self { title, volume: location.to_owned(), ..Self::default() }
        }
    }

    fn is_behind(&self, mount: &WritableMount) -> bool {
        let is_same_volume = !self.volume.is_empty() && self.volume == mount.volume;
        let Some((own, theirs)) = self.path.as_ref().zip(mount.path.as_ref()) else { return is_same_volume };
        // A monitor that mounts `/` is no writer of every path below that.
        let is_general =
            is_system_path(&theirs.to_string_lossy()) || TEMPORARY.iter().any(|one| theirs == Path::new(one));
        is_same_volume
            || theirs.starts_with(own)
            || (own.starts_with(theirs) && !is_general && !self.ignores_outer_mounts)
    }

    pub(super) fn is_written_by(&self, other: &Mounter) -> bool {
        let has_part = other.unit.as_ref().is_some_and(|unit| self.tasks.contains(&unit.task));
        has_part || other.mounts.iter().any(|mount| self.is_behind(mount))
    }
}

/// Why a container has to wait. `is_wanted` says whether a task of this node is meant to go on running.
fn obstacle(
    own: &Unit,
    all: &[Data],
    others: &[Mounter],
    is_wanted: &dyn Fn(&Unit) -> bool,
) -> Option<String> {
    others.iter().find_map(|other| {
        let title = &all.iter().find(|data| data.is_written_by(other))?.title;
        let Some(unit) = other.unit.as_ref().filter(|unit| unit.owner.cluster == own.owner.cluster) else {
            return Some(format!(
                "container {}, from outside the cluster, writes {title}: stop it, mount read-only, or list a path \
                 that both write in sharedPaths",
                other.name
            ));
        };
        // The job's own policy orders its tasks, and another agent on this engine decides about its own.
        let is_same_job = (&unit.namespace, &unit.job) == (&own.namespace, &own.job);
        let may_share = is_same_job || unit.owner != own.owner || is_wanted(unit);
        (!may_share).then(|| format!("waiting for task {} of job {} to stop writing {title}", unit.task, unit.job))
    })
}

impl Volumes {
    /// What a mount writes, unless that is meant to be shared or is no data.
    ///
    /// The managers refuse a new mount below a directory that an outside container has. Here that would keep a service down
    /// because of a file browser or a backup tool that was added later.
    fn written_by(&self, work: &Work, mount: &Mount) -> Option<Data> {
        match work.volumes.get(&mount.volume).filter(|_| !mount.read_only)? {
            Volume::Bind { source } => {
                let mut options = work.spec.options.mount_options.iter();
                let is_declared = options.any(|options| options.target == mount.target && options.holds_data);
                (is_declared && !is_system_path(source))
                    .then(|| Data { ignores_outer_mounts: true, ..Data::at(source) })
            }
            Volume::Named { source, options } if options.is_local() => {
                let held = self.get(source);
                let device = bind_device(&options.driver, &options.driver_options).map(PathBuf::from);
                Some(Data {
                    title: held.as_ref().map_or_else(|| format!("volume {source}"), |held| held.title()),
                    volume: source.clone(),
                    path: device.or_else(|| held?.data_dir()),
                    tasks: self.runs.tasks_on(source),
                    ignores_outer_mounts: true,
                })
            }
            Volume::Named { .. } | Volume::Tmpfs { .. } => None,
        }
    }

    /// Fails while another container writes the data that this one would write.
    pub(crate) async fn require_sole_writer(
        &self,
        work: &Work,
        is_wanted: &(dyn Fn(&Unit) -> bool + Sync),
    ) -> Result<(), Fault> {
        let all: Vec<Data> =
            work.spec.mounts.iter().filter_map(|mount| self.written_by(work, mount)).collect();
        if all.is_empty() {
            return Ok(());
        }
        let (all, others) = self.with_mounters(all).await?;
        obstacle(&work.unit, &all, &others, is_wanted).map_or(Ok(()), |why| Err(Fault::unavailable(why)))
    }

    /// The running containers, with their paths and those of `all` free of links.
    pub(super) async fn with_mounters(&self, all: Vec<Data>) -> Result<(Vec<Data>, Vec<Mounter>), Fault> {
        let as_listed = (all, self.ask(Box::pin(self.engine.mounters())).await?);
        let (mut all, mut others) = as_listed.clone();
        let resolving = tokio::task::spawn_blocking(move || {
            let mounts = others.iter_mut().flat_map(|other| &mut other.mounts);
            let paths = mounts.map(|mount| &mut mount.path).chain(all.iter_mut().map(|data| &mut data.path));
            paths.flatten().for_each(|path| *path = resolve(path));
            (all, others)
        });
        let resolved = within(&self.clock, RESOLVE_TIMEOUT, resolving).await;
        Ok(resolved.and_then(Result::ok).unwrap_or(as_listed))
    }

    /// For each location that has one, a writer from outside the cluster. A takeover is about to stop those of its project.
    pub(super) async fn outside_writers(&self, all: Vec<Data>) -> Result<BTreeMap<String, String>, Fault> {
        if all.is_empty() {
            return Ok(BTreeMap::new());
        }
        let (all, mut others) = self.with_mounters(all).await?;
        others.retain(|other| other.unit.is_none() && !self.takeovers.will_stop(&other.compose_project));
        let with_writer = |data: Data| {
            let writer = others.iter().find(|other| data.is_written_by(other))?;
            Some((data.title, writer.name.clone()))
        };
        Ok(all.into_iter().filter_map(with_writer).collect())
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::testing::unit;

    use super::*;

    fn mounter(location: &str, unit: Option<Unit>) -> Mounter {
        let Data { volume, path, .. } = Data::at(location);
        Mounter {
            name: "old".to_owned(),
            unit,
            mounts: vec![WritableMount { volume, path }],
            ..Mounter::default()
        }
    }

    fn of_job(task: u64, job: &str) -> Unit {
        Unit { job: job.parse().unwrap(), ..unit(task) }
    }

    #[test]
    fn a_container_from_outside_blocks_the_data_that_it_can_reach() {
        for (own, theirs, is_blocked) in [
            ("wiki_data", "wiki_data", true),
            ("wiki_data", "other", false),
            ("/srv/db", "/srv/db", true),
            ("/srv/db", "/srv/db/wal", true),
            ("/srv/db/data", "/srv/db", true),
            ("/srv/db", "/srv/db2", false),
            ("/srv/db", "/", false),
            ("/tmp/db", "/tmp", false),
        ] {
            let why = obstacle(&unit(1), &[Data::at(own)], &[mounter(theirs, None)], &|_| true);
            assert_eq!(why.is_some(), is_blocked, "{own} beside {theirs}");
        }
    }

    #[test]
    fn only_a_task_that_is_meant_to_run_shares_its_data() {
        let own = of_job(2, "postgres");
        let check = |other: Unit, is_wanted: bool| {
            obstacle(&own, &[Data::at("data")], &[mounter("data", Some(other))], &|_| is_wanted)
        };
        assert_eq!(check(of_job(1, "db"), true), None);
        assert_eq!(check(of_job(1, "postgres"), false), None);
        assert_eq!(
            check(of_job(1, "db"), false).unwrap(),
            "waiting for task t1 of job db to stop writing data"
        );

        let mut of_another_cluster = of_job(1, "postgres");
        of_another_cluster.owner.cluster = "another".into();
        assert!(check(of_another_cluster, true).unwrap().contains("from outside the cluster"));
    }

    #[test]
    fn a_task_that_mounts_a_part_of_a_volume_counts() {
        let data = Data { tasks: vec![TaskId(1)], ..Data::at("data") };
        let leaving = mounter("/staging/0", Some(of_job(1, "db")));
        assert!(obstacle(&of_job(2, "postgres"), &[data], &[leaving], &|_| false).is_some());
    }
}
