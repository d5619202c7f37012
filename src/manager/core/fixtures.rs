//! A single-manager cluster in memory, for the unit tests of every module.

use quorate_base::{Rng, tasks::TaskGroup, time::Clock};
use quorate_model::{ClusterVersion, RaftId};
use quorate_pki::Security;
use quorate_raft::{Advertised, MemberStatus, Node, RaftConfig, Setup};
use quorate_state::{Actor, Command, Envelope};
use quorate_storage::{LogOptions, MemoryDisk, Storage};

use super::{Core, key_store::KeyStore};

/// What the manager advertises to agents. Nothing listens there.
pub(crate) const AGENT_ADDRESS: &str = "127.0.0.1:2";

/// A voter with default status.
pub(crate) fn member(id: u64) -> MemberStatus {
    MemberStatus {
        id: RaftId(id),
        name: format!("m{id}"),
        addr: String::new(),
        api_addr: String::new(),
        agent_addr: String::new(),
        version: String::new(),
        supports: ClusterVersion::NEWEST,
        voter: true,
        to_vote: false,
        replaces: None,
        matched: None,
        last_answer: None,
    }
}

/// Starts a single-manager cluster at the newest version, and waits for it to lead.
pub(crate) async fn alone(group: &TaskGroup) -> Core {
    let core = alone_below_floor(group).await;
    let raise = Envelope {
        proposed_at: core.clock.now(),
        fence: None,
        actor: Actor::Manager(core.name.clone()),
        request: None,
        trace: None,
        audit: None,
        command: Command::RaiseVersion { version: ClusterVersion::NEWEST },
    };
    core.node.propose(vec![raise]).await.expect("the version is raised");
    core
}

/// Like [`alone`], at the version of a new cluster.
pub(crate) async fn alone_below_floor(group: &TaskGroup) -> Core {
    let disk = &MemoryDisk::new();
    let mut rng = Rng::seeded(1);
    let opened = Storage::open_memory(disk, "m1", LogOptions::default(), &mut rng).expect("a store");
    // Nobody else dials it: the address is only a name.
    let addr = "127.0.0.1:1".to_owned();
    let managers = [("m1".to_owned(), addr.clone())].into();
    let config = RaftConfig::default();
    let security = Security::PlaintextLoopback;
    let setup = Setup {
        opened,
        addr,
        advertised: Advertised { agent_addr: AGENT_ADDRESS.to_owned(), ..Advertised::default() },
        managers,
        join: Vec::new(),
        config,
        security: security.clone(),
        rng,
    };
    let node = Node::start(setup, group).await.expect("a node");
    let mut leadership = node.leadership();
    leadership.wait_for(|l| l.me).await.expect("leadership");
    Core::start("m1".parse().expect("a name"), node, security, KeyStore::default(), Clock::system(), group)
}
