//! A clone with a later history, as after a rehearsal on copies of all managers. It has entries, a term and promises of
//! the others that the real cluster never had.

use std::cell::RefCell;
use std::error::Error;

use prost::Message as _;
use quorate_base::TaskGroup;
use quorate_pki::Profile;
use quorate_raft::{Node, RaftConfig};
use quorate_storage::{DiskCopy, LogOptions, MemoryDisk, Storage};
use quorate_wire::raft as pb;
use turmoil::Sim;

use crate::host::{self, PEERS};
use crate::net;
use crate::world::World;

/// The host of a clone that runs beside its original.
pub(crate) const HOST: &str = "clone";
/// How far the rehearsal has got.
const LATER_TERMS: u64 = 5;
const LATER_ENTRIES: u64 = 50;

/// The member and the disk of the clone that is to start next.
#[derive(Default)]
pub(crate) struct Pending(RefCell<Option<(usize, DiskCopy)>>);

impl Pending {
    pub(crate) fn take(&self) -> Option<(usize, DiskCopy)> {
        self.0.take()
    }
}

/// Starts a clone of `member` on a host of its own, or instead of its original.
pub(crate) fn start(sim: &mut Sim<'_>, world: &World, member: usize, copy: DiskCopy, in_place: bool) {
    world.clone_to_start.0.replace(Some((member, copy)));
    if in_place {
        world.sees(member, None);
    }
    sim.bounce(if in_place { host::name(member) } else { HOST.to_owned() });
}

/// Runs the clone on `host`. No rule observes it: only what it does to the others counts.
pub(crate) async fn run(
    world: &World,
    host: &str,
    member: usize,
    copy: &DiskCopy,
) -> Result<(), Box<dyn Error>> {
    let mut rng = world.rng("clone");
    let disk = MemoryDisk::new();
    disk.restore(copy);
    let name = host::name(member);
    let rehearsal = Storage::open_memory(&disk, &name, LogOptions::default(), &mut rng)?.storage;
    add_later_history(world, &rehearsal, rng.next_u64()).await?;
    rehearsal.close().await;

    let opened = Storage::open_memory(&disk, &name, LogOptions::default(), &mut rng)?;
    let mut setup = host::setup(world, member, opened, RaftConfig::default(), rng);
    setup.addr = format!("{host}:{PEERS}");
    setup.managers.insert(name, setup.addr.clone());
    let mut server = setup.security.server(Profile::Peer);
    let group = TaskGroup::new("clone", |_| {});
    let node = Node::start(setup, &group).await?;
    tokio::select! {
        biased;
        fatal = node.fatal() => world.say(|| format!("the clone ends: {fatal}")),
        served = server.add_service(node.service()).serve_with_incoming(net::listen(world, member, PEERS)) => served?,
    }
    Ok(())
}

async fn add_later_history(world: &World, storage: &Storage, run: u64) -> Result<(), Box<dyn Error>> {
    let log = &storage.log;
    let term = world.newest_led() + LATER_TERMS;
    let first = log.bounds().end;
    let log_end = first + LATER_ENTRIES;
    let blank = |index| pb::LogEntry { term, index, ..pb::LogEntry::default() }.encode_to_vec().into();
    log.append(first, (first..log_end).map(blank).collect(), Box::new(drop)).await?;
    log.note_committed(pb::LogId { term, index: log_end - 1 }.encode_to_vec().into()).await?;
    let vote = pb::Vote { term, node: storage.header.get().raft_id, committed: true };
    let _durable = log.save_vote(vote.encode_to_vec().into()).await?;
    let promise = Some(pb::Promise { run, term, log_end });
    let received =
        world.ids.borrow().iter().map(|&member| pb::promises::Received { member, promise }).collect();
    Ok(storage.rollback.save_promises(&pb::Promises { received }.encode_to_vec())?)
}
