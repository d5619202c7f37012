//! Removes the locks that dead runs have left.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_base::Timestamp;
use quorate_model::protection::is_directory;
use serde::Deserialize;

use super::{Repository, parse_time};
use crate::process::discard;
use crate::{Error, ErrorKind};

/// Bounds the runs of restic, each of which reads one lock.
const MAX_LOCKS: usize = 32;

/// The output of `restic cat lock`.
#[derive(Deserialize)]
struct Lock {
    time: String,
    #[serde(default)]
    exclusive: bool,
    #[serde(default)]
    hostname: String,
}

impl Lock {
    /// A later lock is that of another machine with the same name.
    fn is_lost(&self, lost_hosts: &BTreeMap<String, Timestamp>) -> bool {
        let times = parse_time(&self.time).ok().zip(lost_hosts.get(&self.hostname));
        times.is_some_and(|(locked, lost)| locked <= *lost)
    }
}

impl Repository {
    /// Removes the locks of this machine's dead processes, and those that nobody has refreshed for half an hour.
    pub(super) async fn unlock(&self) -> Result<(), Error> {
        match self.probe(self.command("unlock", false), discard).await {
            // Another process has removed a lock meanwhile. The caller's next attempt shows what remains.
            Err(error) if error.kind == ErrorKind::Locked => Ok(()),
            result => result,
        }
    }

    /// Removes the locks of this machine's dead processes and of lost machines. Returns the hosts of those that remain.
    ///
    /// `lost_hosts` has the time after which no restic can have run on each. Two calls must not overlap.
    ///
    /// # Errors
    /// The repository cannot be read or changed.
    pub async fn remove_dead_locks(
        &self,
        lost_hosts: &BTreeMap<String, Timestamp>,
    ) -> Result<BTreeSet<String>, Error> {
        self.unlock().await?;
        let ids = self.lock_ids().await?;
        let mut lost = Vec::new();
        let mut remaining = BTreeSet::new();
        for id in ids.iter().take(MAX_LOCKS) {
            let mut command = self.command("cat", false);
            command.args(["--no-lock", "lock", id]);
            // Its process may have removed it by now.
            let text = self.output(command).await.unwrap_or_default();
            match serde_json::from_slice::<Lock>(&text) {
                Ok(lock) if lock.is_lost(lost_hosts) => lost.push((id, lock)),
                Ok(lock) => drop(remaining.insert(lock.hostname)),
                Err(_) => {}
            }
        }
        if is_directory(&self.target) {
            for (id, _) in lost {
                let path = Path::new(&self.target).join("locks").join(id);
                let failed = |error| Error::other(format!("cannot remove {}: {error}", path.display()));
                tokio::fs::remove_file(&path).await.map_err(failed)?;
            }
        } else if lost.len() == ids.len() && lost.iter().any(|(_, lock)| lock.exclusive) {
            // restic can only remove all locks. That is safe while an exclusive one keeps others from getting theirs.
            let mut command = self.command("unlock", false);
            command.arg("--remove-all");
            self.probe(command, discard).await?;
        } else {
            remaining.extend(lost.into_iter().map(|(_, lock)| lock.hostname));
        }
        Ok(remaining)
    }

    async fn lock_ids(&self) -> Result<Vec<String>, Error> {
        let mut command = self.command("list", false);
        command.args(["--no-lock", "locks"]);
        let text = self.output(command).await?;
        let is_id = |line: &&str| line.len() == 64 && line.bytes().all(|digit| digit.is_ascii_hexdigit());
        Ok(String::from_utf8_lossy(&text).lines().filter(is_id).map(str::to_owned).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_lost_only_if_its_host_was_lost_afterwards() {
        let lock = Lock { time: "1970-01-01T00:00:05Z".into(), exclusive: true, hostname: "n1".into() };
        let is_lost = |host: &str, at| lock.is_lost(&[(host.to_owned(), Timestamp::from_millis(at))].into());
        assert_eq!([is_lost("n1", 6000), is_lost("n1", 4000), is_lost("n2", 6000)], [true, false, false]);
    }
}
