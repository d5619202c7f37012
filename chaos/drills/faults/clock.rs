//! Clocks of managers that jump, and that run too fast or too slowly (libfaketime).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_base::{Clock, Rng, Timestamp};

use super::{ActiveFault, LIMIT};
use crate::harness::cluster::Cluster;
use crate::harness::term::Note;
use crate::harness::wait::{Poll, retry, until};
use crate::harness::workload::NAMESPACE;

/// How long a fault lasts, in milliseconds.
const SPAN: (u64, u64) = (2_000, 4_000);
/// Timeout for the managers to report clock skew.
const SEEN: Duration = Duration::from_secs(30);
/// Less than any jump.
const MAX_AHEAD: Duration = Duration::from_secs(300);
/// The setting of a correct clock.
const RIGHT: &str = "+0";

/// A clock fault: the affected managers, the setting, and whether it affects timers, which requires a restart.
struct Fault {
    summary: &'static str,
    clock: &'static str,
    leader: bool,
    followers: bool,
    timers: bool,
}

const FAULTS: [Fault; 7] = [
    Fault {
        summary: "the leader's clock jumps an hour ahead",
        clock: "+3600",
        leader: true,
        followers: false,
        timers: false,
    },
    Fault {
        summary: "the followers' clocks run three times too fast",
        clock: "+0 x3.0",
        leader: false,
        followers: true,
        timers: true,
    },
    Fault {
        summary: "the leader's clock jumps an hour back",
        clock: "-3600",
        leader: true,
        followers: false,
        timers: false,
    },
    Fault {
        summary: "the followers' clocks jump a day ahead",
        clock: "+86400",
        leader: false,
        followers: true,
        timers: false,
    },
    Fault {
        summary: "the followers' clocks run at half speed",
        clock: "+0 x0.5",
        leader: false,
        followers: true,
        timers: true,
    },
    Fault {
        summary: "the followers' clocks jump an hour back",
        clock: "-3600",
        leader: false,
        followers: true,
        timers: false,
    },
    Fault {
        summary: "all clocks jump ten minutes ahead",
        clock: "+600",
        leader: true,
        followers: true,
        timers: false,
    },
];

/// The wrapper command that gives a manager an adjustable clock.
pub(super) fn within() -> Vec<String> {
    ["/bin/sh", "-c", ". '{home}.clock'; exec \"$0\" \"$@\""].map(ToOwned::to_owned).to_vec()
}

/// The clocks, by the managers' data directories.
pub(super) struct Clocks {
    library: PathBuf,
    hosts: Vec<PathBuf>,
    restarted: bool,
    /// Whether the clocks are skewed relative to each other.
    apart: bool,
    /// Whether the leader's clock is the only wrong one.
    only_leader: bool,
}

impl Clocks {
    pub(super) fn new(cluster: &Cluster) -> Result<Self> {
        let hosts = cluster.managers.iter().map(|manager| manager.files.data.clone()).collect();
        let libraries = fs::read_dir("/usr/lib")?.flatten();
        let library = libraries
            .map(|directory| directory.path().join("faketime/libfaketimeMT.so.1"))
            .find(|path| path.is_file())
            .context("libfaketime is not installed; chaos/drill.sh installs what the drills need")?;
        let clocks = Self { library, hosts, restarted: false, apart: false, only_leader: false };
        clocks.hosts.iter().try_for_each(|home| clocks.set(home, RIGHT, false))?;
        Ok(clocks)
    }

    fn set(&self, home: &Path, clock: &str, timers: bool) -> Result<()> {
        let time = home.with_extension("time");
        // Replace atomically: the manager reads the file constantly.
        let fresh = home.with_extension("new");
        fs::write(&fresh, clock)?;
        fs::rename(&fresh, &time)?;
        let timers = if timers { "" } else { "FAKETIME_DONT_FAKE_MONOTONIC=1" };
        let script = format!(
            "export LD_PRELOAD='{}' FAKETIME_TIMESTAMP_FILE='{}' FAKETIME_CACHE_DURATION=1 {timers}\n",
            self.library.display(),
            time.display()
        );
        fs::write(home.with_extension("clock"), script).context("cannot set a clock")
    }

    pub(super) async fn inject(
        &mut self,
        cluster: &mut Cluster,
        leader: usize,
        number: usize,
        rng: &mut Rng,
    ) -> Result<ActiveFault> {
        let fault = &FAULTS[number % FAULTS.len()];
        self.restarted = fault.timers;
        self.apart = !fault.timers && fault.leader != fault.followers;
        self.only_leader = fault.leader && !fault.followers;
        for (index, home) in self.hosts.iter().enumerate() {
            let wrong = if index == leader { fault.leader } else { fault.followers };
            if wrong {
                self.set(home, fault.clock, fault.timers)?;
                if fault.timers {
                    restart(cluster, index).await?;
                }
            }
        }
        let summary = format!("{} (m{} leads)", fault.summary, leader + 1);
        let span = Duration::from_millis(rng.between(SPAN.0, SPAN.1));
        Ok(ActiveFault { summary, victims: [].into(), span })
    }

    /// Waits until the managers report the skew, which shows that the fault took effect, then resets all clocks.
    pub(super) async fn heal(&mut self, cluster: &mut Cluster, _: &ActiveFault) -> Result<()> {
        if self.apart {
            until("a clock skew notice", SEEN, async || {
                let mut clock_notices = Vec::new();
                for api in cluster.apis() {
                    clock_notices
                        .extend(api.status().await.map(|seen| seen.clock_notices).unwrap_or_default());
                }
                Ok(if clock_notices.is_empty() {
                    Poll::NotYet("no manager reports one".to_owned())
                } else {
                    Poll::Done(())
                })
            })
            .await?;
        }
        if self.only_leader {
            expect_right_time(cluster).await?;
        }
        for (index, home) in self.hosts.iter().enumerate() {
            let wrong = fs::read_to_string(home.with_extension("time"))? != RIGHT;
            self.set(home, RIGHT, false)?;
            if wrong && self.restarted {
                restart(cluster, index).await?;
            }
        }
        retry("the cluster's time to be corrected", SEEN, async || expect_right_time(cluster).await).await
    }
}

/// Fails if the writes have taken the time of a clock that is ahead.
async fn expect_right_time(cluster: &Cluster) -> Result<()> {
    let jobs = cluster.api(0)?.jobs(NAMESPACE).await?;
    let created = jobs.iter().filter_map(|job| u64::try_from(job.create_time?.seconds).ok());
    let latest = Timestamp::from_millis(created.max().context("no job was written")? * 1_000);
    ensure!(latest.since(Clock::system().now()) < MAX_AHEAD, "the cluster's time has jumped to {latest}");
    Ok(())
}

/// Restarts managers one at a time, keeping the quorum.
async fn restart(cluster: &mut Cluster, index: usize) -> Result<()> {
    let manager = cluster.managers.get_mut(index).context("no such manager")?;
    manager.process.stop(LIMIT).await?;
    manager.process.start()?;
    let goal = cluster.leader_of(|other| other != index).await.map_or(0, |leader| leader.seen.applied);
    cluster.caught_up(index, goal, LIMIT, &Note::default()).await.map(drop)
}
