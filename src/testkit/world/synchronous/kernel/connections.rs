//! How two disks connect, catch up and lose each other.

use quorate_base::Rng;
use quorate_model::disk::Data;

use super::{Connection, Disk, Kernel, Writes};
use crate::counters::Sometimes;

/// The longest time until an end notices that its peer is silent, in milliseconds.
const MAX_TIMEOUT_MS: u64 = 3_000;
/// The longest resync, in milliseconds.
const MAX_RESYNC_MS: u64 = 4_000;
/// The probability that two ends find each other in one tick.
const CONNECT_CHANCE: f64 = 0.3;

/// The result of comparing two disks.
enum Handshake {
    Equal,
    Resync { source: usize, target: usize },
    Refused,
}

impl Kernel {
    /// A resync ends last, so that its source learns of that only in the next tick.
    pub(in crate::world::synchronous) fn tick(&mut self, now: u64, rng: &mut Rng) {
        let is_active = |index: &usize| {
            let disk = &self.disks[*index];
            disk.volatile.is_attached && !self.is_frozen[disk.machine]
        };
        let active: Vec<usize> = (0..self.disks.len()).filter(is_active).collect();
        for &index in &active {
            self.watch_connection(index, now, rng);
            let other = active.iter().find(|other| **other > index && self.can_connect(index, **other));
            if let Some(&other) = other.filter(|_| rng.chance(CONNECT_CHANCE)) {
                self.connect(index, other, now + rng.below(MAX_RESYNC_MS));
            }
        }
        for index in active {
            self.finish_resync(index, now);
        }
    }

    fn passes(&self, from: usize, to: usize) -> bool {
        let [from, to] = [from, to].map(|index| self.disks[index].machine);
        !self.is_cut[from][to] && !self.is_frozen[from] && !self.is_frozen[to]
    }

    /// The peer, if it still has this connection and gets its packets.
    pub(super) fn listening_peer(&self, index: usize) -> Option<usize> {
        let own = self.disks[index].volatile.connection?;
        let other = self.disks[own.peer].volatile.connection?;
        (own.serial == other.serial && self.passes(index, own.peer)).then_some(own.peer)
    }

    /// The peer, if it also responds.
    pub(super) fn live_peer(&self, index: usize) -> Option<usize> {
        self.listening_peer(index).filter(|peer| self.passes(*peer, index))
    }

    fn watch_connection(&mut self, index: usize, now: u64, rng: &mut Rng) {
        if self.live_peer(index).is_some() {
            self.hear_from_peer(index);
            self.flush(index);
        } else if let Some(connection) = &mut self.disks[index].volatile.connection {
            let deadline = *connection.times_out_at.get_or_insert_with(|| now + rng.below(MAX_TIMEOUT_MS));
            if now >= deadline {
                self.lose_connection(index);
            }
        }
    }

    pub(super) fn hear_from_peer(&mut self, index: usize) {
        let Some(old) = self.disks[index].volatile.connection else { return };
        let peer = &self.disks[old.peer];
        let new = Connection {
            is_peer_primary: peer.volatile.is_primary,
            peer_data: peer.shown_data(),
            times_out_at: None,
            ..old
        };
        let volatile = &mut self.disks[index].volatile;
        volatile.connection = Some(new);
        let is_written = volatile.is_primary || new.is_peer_primary;
        let was_written = volatile.is_primary || old.is_peer_primary;
        let was_alone = old.peer_data == Data::Failed && was_written;
        if new.peer_data == Data::Failed && is_written && !was_alone {
            self.begin_generation(index);
        }
    }

    /// The kernel remembers an inconsistent peer, and waits for no such one. It forgets that a peer had failed.
    pub(super) fn lose_connection(&mut self, index: usize) {
        let volatile = &mut self.disks[index].volatile;
        volatile.resync_ends_at = None;
        let Some(connection) = volatile.connection.take().filter(|_| volatile.is_primary) else { return };
        if volatile.is_guarded && !volatile.has_failed && connection.peer_data != Data::Inconsistent {
            volatile.is_suspended = true;
            self.note(index, Sometimes::WritesSuspended);
        } else {
            self.begin_generation(index);
        }
    }

    fn can_connect(&self, one: usize, other: usize) -> bool {
        let waiting = |index: usize| {
            let volatile = &self.disks[index].volatile;
            volatile.link.as_ref().filter(|_| volatile.connection.is_none())
        };
        let Some((own, theirs)) = waiting(one).zip(waiting(other)) else { return false };
        (&own.secret, own.port) == (&theirs.secret, theirs.port)
            && (&own.own_address, &own.peer_address) == (&theirs.peer_address, &theirs.own_address)
            && self.passes(one, other)
            && self.passes(other, one)
    }

    fn connect(&mut self, one: usize, other: usize, resync_ends_at: u64) {
        match self.shake_hands(one, other) {
            Handshake::Equal => {}
            Handshake::Resync { target, .. } if !self.disks[target].files.may_catch_up => {
                self.disks[target].volatile.link = None;
                return self.note(target, Sometimes::CatchUpRefused);
            }
            Handshake::Resync { source, target } => self.begin_resync(source, target, resync_ends_at),
            Handshake::Refused => {
                self.disks[one].volatile.link = None;
                self.disks[other].volatile.link = None;
                return self.note(one, Sometimes::ConnectionRefused);
            }
        }
        let serial = self.next_serial();
        for (index, peer) in [(one, other), (other, one)] {
            let disk = &mut self.disks[index];
            if disk.shown_data() == Data::Outdated {
                disk.data = Data::UpToDate;
            }
            disk.volatile.connection = Some(Connection {
                serial,
                peer,
                is_peer_primary: false,
                peer_data: Data::UpToDate,
                times_out_at: None,
            });
            if std::mem::take(&mut disk.volatile.is_suspended) {
                self.note(index, Sometimes::ResumedByReconnection);
            }
        }
        self.hear_from_peer(one);
        self.hear_from_peer(other);
    }

    fn shake_hands(&self, one: usize, other: usize) -> Handshake {
        let ends = [one, other];
        let is_primary = |index: usize| self.disks[index].volatile.is_primary;
        let has = |index: usize, data: Data| self.disks[index].shown_data() == data;
        if ends.into_iter().all(is_primary) {
            return Handshake::Refused;
        }
        if ends.into_iter().any(|index| has(index, Data::Failed)) {
            let has_sound_primary =
                ends.into_iter().any(|index| is_primary(index) && has(index, Data::UpToDate));
            return if has_sound_primary { Handshake::Equal } else { Handshake::Refused };
        }
        let generations = |index: usize| &self.disks[index].generations;
        let has_crashed = |index: usize| self.disks[index].has_crashed;
        // The one end for which a condition holds.
        let only = |holds: &dyn Fn(usize) -> bool| {
            (holds(one) != holds(other)).then(|| if holds(one) { one } else { other })
        };
        let opposite = |index: usize| if index == one { other } else { one };
        let source = if ends.into_iter().any(|index| has(index, Data::Inconsistent)) {
            only(&|index| !has(index, Data::Inconsistent))
        } else if generations(one) == generations(other) {
            if !ends.into_iter().any(has_crashed) {
                return Handshake::Equal;
            }
            only(&is_primary).or_else(|| only(&has_crashed)).or(Some(one))
        } else {
            let is_related = self.disks[one].lineage() == self.disks[other].lineage();
            let by_descent = only(&|index| generations(index).starts_with(generations(opposite(index))));
            let by_role =
                only(&is_primary).or_else(|| only(&|index| !self.disks[index].volatile.discards_data));
            by_descent.or(by_role.filter(|_| is_related))
        };
        match source.map(|source| (source, opposite(source))) {
            Some((source, target)) if !is_primary(target) => Handshake::Resync { source, target },
            Some(_) | None => Handshake::Refused,
        }
    }

    fn begin_resync(&mut self, source: usize, target: usize, ends_at: u64) {
        let generation = self.next_serial();
        let Ok([from, to]) = self.disks.get_disjoint_mut([source, target]) else { return };
        let has_bitmap_for = |own: &Disk, other: &Disk| {
            own.parent != 0 && [other.generation(), other.parent].contains(&own.parent)
        };
        if from.generation() != to.generation() && !has_bitmap_for(from, to) && !has_bitmap_for(to, from) {
            to.unsent.add(&Writes::below(from.writes.end().max(to.writes.end())));
        }
        to.unsent.add(&from.unsent);
        from.unsent.add(&to.unsent);
        // An outdated source counts as up to date from here on.
        from.data = Data::UpToDate;
        // The bitmap is of no use for any other disk from here on.
        from.parent = generation;
        to.generations = from.lineage().into_iter().chain([generation]).collect();
        to.parent = 0;
        to.data = Data::Inconsistent;
        to.writes.remove(&to.unsent);
        to.files.is_unflushed = true;
        to.volatile.resync_ends_at = Some(ends_at);
        self.note(target, Sometimes::ResyncBegan);
    }

    /// Marks the blocks in which a disk differs from its peer, and returns their size. `None` if the peer does not respond.
    pub(in crate::world::synchronous) fn compare(&mut self, index: usize) -> Option<u64> {
        let peer = self.live_peer(index).filter(|_| self.is_replicating(index))?;
        self.flush(index);
        let [own, other] = self.disks.get_disjoint_mut([index, peer]).ok()?;
        let (mut differing, mut common) = (own.writes.clone(), own.writes.clone());
        differing.add(&other.writes);
        common.limit_to(&other.writes);
        differing.remove(&common);
        let count = differing.count();
        for disk in [own, other] {
            disk.unsent.add(&differing);
            disk.differs |= count > 0;
        }
        self.note(index, if count > 0 { Sometimes::CopiesDiffered } else { Sometimes::CopiesAgreed });
        Some(count << 20)
    }

    fn finish_resync(&mut self, target: usize, now: u64) {
        let is_due = self.disks[target].volatile.resync_ends_at.is_some_and(|at| at <= now);
        let is_sound = |source: &usize| !self.disks[*source].volatile.has_failed;
        let Some(source) = self.live_peer(target).filter(|source| is_due && is_sound(source)) else { return };
        let Ok([from, to]) = self.disks.get_disjoint_mut([source, target]) else { return };
        let mut sent = from.writes.clone();
        sent.limit_to(&from.unsent);
        to.writes.add(&sent);
        to.generations.clone_from(&from.generations);
        to.data = Data::UpToDate;
        to.files.is_unflushed = false;
        to.volatile.resync_ends_at = None;
        for disk in [from, to] {
            (disk.has_crashed, disk.differs, disk.parent) = (false, false, 0);
            disk.unsent = Writes::default();
        }
        self.note(target, Sometimes::ResyncEnded);
    }
}
