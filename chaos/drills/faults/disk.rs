//! Disk faults: power loss, failed and slow syncs, no space, and corrupted files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_base::Rng;

use super::{ActiveFault, LIMIT};
use crate::harness::cluster::{Cluster, Manager};
use crate::harness::wait::{Poll, until};

/// How long a fault lasts, in milliseconds.
const SPAN: (u64, u64) = (1_000, 3_000);
/// Sync delay of a slow disk: long enough to make a leader step down.
const SLOW: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    PowerCut,
    SyncsFail,
    Slow,
    Full,
    BitsFlip,
    CutShort,
}

impl What {
    const fn summary(self) -> &'static str {
        match self {
            Self::PowerCut => "lost power",
            Self::SyncsFail => "has a disk whose syncs fail",
            Self::Slow => "has a disk that takes 4 s for a sync",
            Self::Full => "has a full disk",
            Self::BitsFlip => "was killed, and some bytes of its store were changed",
            Self::CutShort => "was killed, and the end of its store was cut off",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Whom {
    Leader,
    Follower,
    All,
}

const FAULTS: [(Whom, What); 9] = [
    (Whom::Leader, What::PowerCut),
    (Whom::Follower, What::SyncsFail),
    (Whom::All, What::PowerCut),
    (Whom::Leader, What::Slow),
    (Whom::Follower, What::BitsFlip),
    (Whom::Leader, What::SyncsFail),
    (Whom::Follower, What::Full),
    (Whom::Follower, What::CutShort),
    (Whom::Follower, What::PowerCut),
];

/// The state of the disk faults.
pub(super) struct Disks {
    what: What,
    rng: Rng,
    /// The victims' quarantined stores before the fault.
    aside: usize,
}

/// A manager's quarantined stores.
fn quarantined(manager: &Manager) -> usize {
    std::fs::read_dir(manager.files.data.join("quarantine")).map_or(0, Iterator::count)
}

impl Disks {
    /// Gives each manager a disk.
    pub(super) fn mount(cluster: &mut Cluster) -> Result<Self> {
        cluster.mount_disks()?;
        Ok(Self { what: What::PowerCut, rng: Rng::seeded(0), aside: 0 })
    }

    pub(super) async fn inject(
        &mut self,
        cluster: &mut Cluster,
        leader: usize,
        number: usize,
        rng: &mut Rng,
    ) -> Result<ActiveFault> {
        let (whom, what) = FAULTS[number % FAULTS.len()];
        self.what = what;
        self.rng = rng.fork("disk");
        let count = cluster.managers.len();
        let victims: BTreeSet<usize> = match whom {
            Whom::Leader => [leader].into(),
            Whom::Follower => [(leader + 1) % count].into(),
            Whom::All => (0..count).collect(),
        };
        self.aside = victims.iter().filter_map(|&victim| cluster.managers.get(victim)).map(quarantined).sum();
        if matches!(what, What::PowerCut | What::BitsFlip | What::CutShort) {
            // Kill them together, so that none keeps writing after the others.
            let mut killed = victims.iter().filter_map(|&victim| cluster.managers.get(victim));
            killed.try_for_each(|manager| manager.process.signal(Signal::SIGKILL))?;
        }
        for &victim in &victims {
            let manager = cluster.managers.get_mut(victim).context("no such manager")?;
            let disk = cluster.disks.get(victim).context("no such disk")?;
            match what {
                What::SyncsFail => disk.fail_syncs(),
                What::Slow => disk.slow_down(SLOW),
                What::Full => disk.fill(),
                What::PowerCut | What::BitsFlip | What::CutShort => drop(manager.process.ended(LIMIT).await?),
            }
            match what {
                What::PowerCut => disk.lose_power(&mut self.rng),
                What::BitsFlip | What::CutShort => damage(&manager.files.data, what, &mut self.rng)?,
                What::SyncsFail | What::Slow | What::Full => {}
            }
        }
        let summary = match whom {
            Whom::All => format!("every manager {}", what.summary()),
            Whom::Leader => format!("leader m{} {}", leader + 1, what.summary()),
            Whom::Follower => format!("follower m{} {}", (leader + 1) % count + 1, what.summary()),
        };
        Ok(ActiveFault { summary, victims, span: Duration::from_millis(rng.between(SPAN.0, SPAN.1)) })
    }

    /// Heals the disks and restarts stopped managers. After a failed sync, a manager must have exited by itself.
    pub(super) async fn heal(&mut self, cluster: &mut Cluster, active: &ActiveFault) -> Result<()> {
        for &victim in &active.victims {
            let manager = cluster.managers.get_mut(victim).context("no such manager")?;
            let disk = cluster.disks.get(victim).context("no such disk")?;
            if self.what == What::Full && disk.refused() == 0 {
                // Preallocated log space may hide a full disk, but a restart needs new space.
                manager.process.signal(Signal::SIGKILL)?;
                manager.process.ended(LIMIT).await?;
                manager.process.start()?;
                until("a write that the full disk refuses", LIMIT, async || {
                    Ok(if disk.refused() > 0 { Poll::Done(()) } else { Poll::NotYet("none".to_owned()) })
                })
                .await?;
            }
            if self.what == What::SyncsFail {
                let status =
                    manager.process.ended(LIMIT).await.context("a manager must exit after a failed sync")?;
                ensure!(!status.success(), "a manager exited with status 0 after a failed sync");
                // Unsynced data is lost, even if reads have returned it.
                disk.lose_power(&mut self.rng);
            }
            disk.heal();
            if self.what == What::Full {
                // The manager may survive the refused write, or may still be exiting because of it.
                let _survived = manager.process.ended(Duration::from_secs(10)).await;
            }
            if manager.process.has_ended()? {
                manager.process.start()?;
            }
            if self.what == What::CutShort {
                // It has one victim.
                until("a quarantined store", LIMIT, async || {
                    let more = quarantined(manager) > self.aside;
                    Ok(if more { Poll::Done(()) } else { Poll::NotYet("there is none".to_owned()) })
                })
                .await?;
            }
        }
        Ok(())
    }
}

/// Corrupts the log store. The journal repairs a few changed bytes; truncation also removes the journal, so the manager
/// must rejoin empty.
fn damage(data: &Path, what: What, rng: &mut Rng) -> Result<()> {
    let store = files(data)?.into_iter().filter(|file| file.ends_with("db"));
    let path = store.into_iter().next().context("there is no store to damage")?;
    let mut bytes = std::fs::read(&path)?;
    // The file is larger than its contents.
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default();
    if what == What::CutShort {
        bytes.truncate(used / 2);
        let journals =
            files(data)?.into_iter().filter(|file| file.file_stem().is_some_and(|name| name == "journal"));
        journals.map(|journal| std::fs::write(journal, [])).collect::<Result<Vec<()>, _>>()?;
    } else {
        for _ in 0..16 {
            let at = usize::try_from(rng.below(used as u64 + 1))?;
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 0xff;
            }
        }
    }
    std::fs::write(&path, bytes).context("cannot damage the store")
}

fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if !path.is_dir() {
            found.push(path);
        } else if !path.ends_with("quarantine") {
            found.extend(files(&path)?);
        }
    }
    Ok(found)
}
