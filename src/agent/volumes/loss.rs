//! Notices that the data of a local volume has vanished, and whether a task may have deleted it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use quorate_model::volume::is_system_path;
use quorate_runtime::{Fault, within};

use super::inventory::Held;
use super::mounts::has_entries;
use super::witness::{Finding, Verdict};
use super::{Turn, Volumes, blocking};

/// The time between two looks at each volume.
const INTERVAL: Duration = Duration::from_secs(2);
/// A machine cleans these by itself.
pub(super) const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

impl Held {
    /// The data that can vanish. Tasks on other nodes write shared volumes, and the system cleans its own paths. A look at a
    /// synchronous disk would hang while its writes are suspended.
    pub(super) fn watched_data(&self) -> Option<PathBuf> {
        let location = &self.volume.location;
        let is_system = location.starts_with('/') && is_system_path(location);
        self.data_dir().filter(|_| !self.volume.shared && !is_system && self.volume.disk.is_none())
    }

    pub(super) fn is_temporary(&self) -> bool {
        TEMPORARY.iter().any(|directory| Path::new(&self.volume.location).starts_with(directory))
    }

    fn verdict(&self) -> Verdict {
        match (self.lost, self.emptied) {
            (true, _) => Verdict::Lost,
            (false, true) => Verdict::Emptied,
            (false, false) => Verdict::Intact,
        }
    }

    /// Makes whatever it has at the next look its data.
    pub(super) fn forget_content(&mut self) {
        self.witness.iter_mut().for_each(|witness| witness.forget());
        self.lost = false;
        self.emptied = false;
    }

    /// Marks it as lost. The data is often intact on a file system that is absent.
    pub(super) fn lose(&mut self, place: impl std::fmt::Display) -> Fault {
        self.lost = !self.volume.shared;
        Fault::permanent(format!(
            "its data is not in {place} on this node: mount the file system that has it, restore it, or go on without \
             it with quorate volume accept {}",
            self.volume.name
        ))
    }

    /// Carries out `quorate volume accept`. Blocks.
    pub(super) fn accept_content(&mut self) {
        if self.emptied || self.lost {
            self.witness.get_or_insert_default().accept(self.emptied);
        }
        if self.lost {
            self.created = false;
            let is_in_engine = self.dir.is_empty() && !self.volume.location.starts_with('/');
            if let Some(data) = self.data_dir().filter(|_| is_in_engine) {
                // The engine does not repair a volume whose directory is gone.
                let create = if self.sheltered_path.is_empty() { fs::create_dir } else { fs::create_dir_all };
                let _usually_not_needed = create(data);
            }
        }
        self.forget_content();
    }
}

impl Volumes {
    /// Keeps the files that a delivery has replaced from counting as vanished. `_turn` is that of the delivery.
    pub(crate) fn after_delivery(&self, _turn: &Turn, name: &str) {
        if let Some(mut held) = self.get(name).filter(|held| held.verdict() == Verdict::Intact) {
            held.forget_content();
            self.announce(held);
        }
    }

    /// Looks at the volumes until cancelled.
    pub(super) async fn follow_content(&self) {
        loop {
            let names: Vec<String> = self.held.borrow().keys().cloned().collect();
            let reviews = names.iter().map(|name| async move {
                // A look that hangs on a network file system keeps its turn, and so is not repeated.
                if let Some(turn) = self.try_turn(name) {
                    Box::pin(self.check_disk(&turn, name)).await;
                    Box::pin(self.review(&turn, name)).await;
                    Box::pin(self.shelter(&turn, name)).await;
                }
            });
            // One blocking thread serves any number of volumes that respond.
            let mut slow = Vec::new();
            for review in reviews {
                let mut review = Box::pin(review);
                if within(&self.clock, INTERVAL, &mut review).await.is_none() {
                    slow.push(review);
                }
            }
            within(&self.clock, INTERVAL, join_all(slow)).await;
            tokio::select! {
                () = self.clock.sleep(INTERVAL) => {}
                () = self.runs.look_now.notified() => {}
            }
        }
    }

    /// Brings a volume's status up to date. Needs the engine only if something has changed.
    pub(super) async fn review(&self, turn: &Turn, name: &str) {
        let Some(held) = self.get(name).filter(|held| !held.dormant && !self.is_importing(name)) else {
            return;
        };
        let has_ended = self.runs.has_ended(name);
        let must_stay_vacant = held.awaits_location() && self.needs_vacancy(&held);
        let now = self.clock.now();
        let known = held.clone();
        let has_changed = move || {
            let has_new_content = known.watched_data().is_some_and(|data| {
                let witness = known.witness.clone().unwrap_or_default();
                match witness.look(&data, known.verdict(), now) {
                    (Finding::Present, next) => next != witness || known.verdict() != Verdict::Intact,
                    (Finding::Gone { is_replaced: false, .. }, _) => known.verdict() != Verdict::Emptied,
                    _ => true,
                }
            });
            let location = Path::new(&known.volume.location);
            let is_occupied = || location.is_absolute() && !super::location::is_vacant(location);
            Ok(has_new_content || known.is_moving || (must_stay_vacant && is_occupied()))
        };
        let is_taken_over = held.is_replaced && held.volume.copy.is_none() && self.runs.includes(name);
        if is_taken_over || blocking(turn, has_changed).await == Ok(true) {
            let _reported = self.settle(turn, held).await;
        }
        if has_ended {
            self.runs.forget_ended(name);
        }
    }

    /// Compares a volume with what it had, and fails if it is lost.
    pub(super) async fn examine(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        let name = held.volume.engine_name();
        let Some(data) = held.watched_data() else {
            held.lost = false;
            return Ok(());
        };
        if self.is_importing(&name) {
            // An import into a volume with content is about to be refused.
            if !held.volume.is_writable() || !blocking(turn, move || Ok(has_entries(&data))).await? {
                held.forget_content();
            }
            return Ok(());
        }
        let before = held.verdict();
        let now = self.clock.now();
        let witness = held.witness.clone().unwrap_or_default();
        let look = move || {
            let (finding, next) = witness.look(&data, before, now);
            next.secure(&data, &witness);
            Ok((finding, next))
        };
        let (finding, next) = blocking(turn, look).await?;
        let is_gone = matches!(finding, Finding::Gone { .. });
        // Its directory may be on the way to another disk.
        if is_gone && self.availability.is_down() {
            return Err(self.availability.clone().down().await);
        }
        // The engine also knows the containers that this agent has not adopted yet.
        let was_used = self.runs.includes(&name) || (is_gone && self.is_written(held).await?);
        let is_drained = next.is_spool() && matches!(finding, Finding::Gone { is_replaced: false, .. });
        let verdict = match finding.verdict(before, was_used) {
            // This happens in normal operation, and must not keep tasks from starting.
            Verdict::Lost if is_drained || held.is_temporary() => Verdict::Emptied,
            verdict => verdict,
        };
        if verdict != before {
            tracing::warn!(
                volume = name,
                path = held.path,
                ?verdict,
                "the state of a volume's data has changed"
            );
        }
        held.lost = false;
        held.emptied = verdict == Verdict::Emptied;
        let has_other_data =
            held.witness.as_ref().is_some_and(|earlier| next.shows_other_data(earlier, finding));
        let is_replaced = held.is_replaced || (verdict == Verdict::Intact && has_other_data);
        held.is_replaced = held.at_location && is_replaced && !(was_used && held.volume.copy.is_none());
        match verdict {
            Verdict::Intact => held.witness = Some(next),
            Verdict::Emptied => {}
            Verdict::Lost => return Err(held.lose(held.path.clone())),
        }
        Ok(())
    }
}
