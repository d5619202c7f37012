//! The agent protocol, driven by a scripted agent.

use std::collections::BTreeMap;

use quorate_model::capability;
use quorate_wire::{
    agent::{self as pb, agent_service_client::AgentServiceClient, session_request, session_response::Body},
    api, common,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Channel};

use crate::{
    cluster::{Cluster, PATIENCE, SHORT_LEASE, channel, until},
    writes::{apply, service},
};

const RUNNING: u32 = 512;

/// An agent's end of a session.
pub(crate) struct Agent {
    pub(crate) say: mpsc::Sender<pb::SessionRequest>,
    hear: Streaming<pb::SessionResponse>,
    port: Channel,
    hello: pb::Hello,
}

pub(crate) fn hello(node: &str, agent: &str) -> pb::Hello {
    let facts = pb::NodeFacts {
        hostname: node.to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        agent_version: "test".to_owned(),
        runtimes: ["docker", "fake"].map(|name| (name.to_owned(), "1".to_owned())).into(),
        capacity: Some(common::Resources { cpu_millis: 4000, memory_bytes: 8 << 30 }),
        reserved: None,
        labels: BTreeMap::new(),
        conditions: BTreeMap::new(),
        max_tasks: 0,
        capabilities: capability::supported().into_iter().collect(),
        devices: Vec::new(),
        kernel: String::new(),
        task_memory_limit: 0,
    };
    pb::Hello {
        node: node.to_owned(),
        agent_id: agent.to_owned(),
        incarnation: 1,
        facts: Some(facts),
        ..pb::Hello::default()
    }
}

impl Agent {
    pub(crate) async fn dial(cluster: &Cluster, manager: usize, hello: pb::Hello) -> Self {
        Self::connect(channel(&cluster.members[manager].addresses.agents.to_string()), hello).await
    }

    pub(crate) async fn connect(port: Channel, hello: pb::Hello) -> Self {
        let mut client = AgentServiceClient::new(port.clone());
        let (say, said) = mpsc::channel(16);
        say.send(pb::SessionRequest { body: Some(session_request::Body::Hello(hello.clone())) })
            .await
            .unwrap();
        let hear = client.session(ReceiverStream::new(said)).await.unwrap().into_inner();
        Self { say, hear, port, hello }
    }

    pub(crate) async fn next(&mut self) -> Body {
        self.next_or_end().await.expect("the session ended")
    }

    pub(crate) async fn next_or_end(&mut self) -> Option<Body> {
        let message = tokio::time::timeout(PATIENCE, self.hear.message()).await.expect("no message");
        message.ok().flatten().map(|m| m.body.unwrap())
    }

    /// Welcome and the complete set.
    pub(crate) async fn opened(&mut self) -> (pb::Welcome, pb::AssignmentSet) {
        let welcome = until("a welcome", async || match self.next().await {
            Body::Welcome(welcome) => Some(welcome),
            // A new leader redirects until its dispatcher has started. A standby stream must not need that.
            Body::Redirect(_) if !self.hello.standby => {
                *self = Self::connect(self.port.clone(), self.hello.clone()).await;
                None
            }
            other => panic!("no welcome: {other:?}"),
        })
        .await;
        let Body::Complete(set) = self.next().await else { panic!("no complete set") };
        (welcome, set)
    }

    pub(crate) async fn report(&self, task_id: u64, state: u32, seq: u64) {
        let status = pb::TaskStatus { task_id, state, seq, ..pb::TaskStatus::default() };
        let batch = pb::StatusBatch { statuses: vec![status] };
        self.say.send(pb::SessionRequest { body: Some(session_request::Body::Status(batch)) }).await.unwrap();
    }

    /// Sends the task's first status report, as running.
    pub(crate) async fn runs(&self, task_id: u64) {
        let running_since = Some(common::timestamp(quorate_base::time::Timestamp::EPOCH));
        let status = pb::TaskStatus { task_id, state: RUNNING, seq: 1, running_since, ..Default::default() };
        let batch = pb::StatusBatch { statuses: vec![status] };
        self.say.send(pb::SessionRequest { body: Some(session_request::Body::Status(batch)) }).await.unwrap();
    }

    /// Reads increments until `count` tasks were assigned.
    pub(crate) async fn assigned(&mut self, mut sequence: u64, count: usize) -> (u64, Vec<pb::Assignment>) {
        let mut all = Vec::new();
        while all.len() < count {
            let set = match self.next().await {
                Body::Increment(set) => set,
                Body::Heard(_) | Body::OpenRelay(_) => continue,
                other => panic!("no increment: {other:?}"),
            };
            assert_eq!(set.applies_to, sequence, "increments are chained");
            sequence = set.results_in;
            all.extend(set.assignments);
        }
        (sequence, all)
    }
}

async fn state_of(cluster: &Cluster, at: usize, task: u64) -> api::TaskState {
    let request = api::GetTaskRequest { id: format!("t{task}"), read: None };
    cluster.tasks(at).get_task(request).await.unwrap().into_inner().task.unwrap().state()
}

/// Who leads after the `lost` one of three.
async fn successor(cluster: &Cluster, lost: usize) -> usize {
    let leads = |at: &usize| *at != lost && cluster.manager(*at).node().leadership().borrow().me;
    until("another leader", async || (0..3).find(leads)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_redirects_and_the_leader_assigns() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let mut lost = Agent::dial(&cluster, follower, hello("n1", "a")).await;
    let Body::Redirect(redirect) = lost.next().await else { panic!("no redirect") };
    assert_eq!(redirect.leader_address, cluster.members[leader].addresses.agents.to_string());
    assert_eq!(redirect.managers.len(), 3);
    assert!(lost.next_or_end().await.is_none(), "a redirect ends the session");

    let mut agent = Agent::dial(&cluster, leader, hello("n1", "a")).await;
    let (welcome, complete) = agent.opened().await;
    assert!(complete.assignments.is_empty() && !welcome.cluster_id.is_empty());
    cluster.jobs(follower).apply_job(apply(service("web", 3))).await.unwrap();
    let (_, tasks) = agent.assigned(complete.results_in, 3).await;
    assert!(tasks.iter().all(|t| t.spec_id != 0 && t.desired_state == RUNNING && t.job == "web"));

    agent.report(tasks[0].task_id, RUNNING, 1).await;
    let ack = loop {
        if let Body::Ack(ack) = agent.next().await {
            break ack;
        }
    };
    assert_eq!(ack.marks, [pb::StatusMark { task_id: tasks[0].task_id, seq: 1 }]);
    assert_eq!(
        state_of(&cluster, follower, tasks[0].task_id).await,
        api::TaskState::Running,
        "acked after commit"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_session_gets_the_complete_set_and_ends_the_old_one() {
    let cluster = Cluster::start(1).await;
    let mut first = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    let (_, complete) = first.opened().await;
    cluster.jobs(0).apply_job(apply(service("web", 2))).await.unwrap();
    let (_, tasks) = first.assigned(complete.results_in, 2).await;
    let mut second = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    let (_, complete) = second.opened().await;
    let ids = |set: &[pb::Assignment]| set.iter().map(|a| a.task_id).collect::<Vec<_>>();
    assert_eq!(ids(&complete.assignments), ids(&tasks));
    while first.next_or_end().await.is_some() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_agent_holds_is_checked_and_sent_only_when_it_asks() {
    let cluster = Cluster::start(1).await;
    let mut first = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    let (_, complete) = first.opened().await;
    cluster.jobs(0).apply_job(apply(service("web", 2))).await.unwrap();
    let (sequence, _) = first.assigned(complete.results_in, 2).await;
    let mut second = Agent::dial(&cluster, 0, pb::Hello { holds_set: true, ..hello("n1", "a") }).await;
    assert!(matches!(second.next().await, Body::Welcome(_)));
    let Body::Check(check) = second.next().await else { panic!("no check") };
    assert!(check.results_in < sequence, "each session counts anew");
    let asks = session_request::Body::SetWanted(pb::SetWanted::default());
    second.say.send(pb::SessionRequest { body: Some(asks) }).await.unwrap();
    let Body::Complete(set) = second.next().await else { panic!("no complete set") };
    assert_eq!((set.results_in, set.set_hash), (check.results_in + 1, check.set_hash));
    assert_eq!(set.assignments.len(), 2);

    let mut third = Agent::dial(&cluster, 0, pb::Hello { holds_set: true, ..hello("n1", "a") }).await;
    assert!(matches!((third.next().await, third.next().await), (Body::Welcome(_), Body::Check(_))));
    let held = |task_id| pb::HeldTask { task_id, desired_state: RUNNING, restarts_asked: 0 };
    let tasks = vec![held(set.assignments[0].task_id), held(4_711)];
    let asks = session_request::Body::SetWanted(pb::SetWanted { held: Some(pb::HeldSet { tasks }) });
    third.say.send(pb::SessionRequest { body: Some(asks) }).await.unwrap();
    let Body::Increment(resumed) = third.next().await else { panic!("no differences") };
    assert_eq!((resumed.resumes, resumed.set_hash, resumed.removals), (true, set.set_hash, vec![4_711]));
    assert_eq!(resumed.assignments, [pb::Assignment { urgent: true, ..set.assignments[1].clone() }]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_are_refused_with_a_reason() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    agent.opened().await;
    let wrong_cluster = pb::Hello { cluster_id: "01JDZK00000000000000000000".to_owned(), ..hello("n2", "b") };
    let bad_name = hello("Not A Name", "b");
    let no_facts = pb::Hello { facts: None, ..hello("n2", "b") };
    for (hello, reason) in [
        (hello("n1", "somebody-else"), "NODE_NAME_TAKEN"),
        (wrong_cluster, "WRONG_CLUSTER"),
        (bad_name, "INVALID_FACTS"),
        (no_facts, "INVALID_FACTS"),
    ] {
        let mut refused = Agent::dial(&cluster, 0, hello).await;
        let Body::Refusal(refusal) = refused.next().await else { panic!("no refusal") };
        assert_eq!(refusal.reason, reason, "{}", refusal.message);
        assert!(refused.next_or_end().await.is_none());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_asks_for_a_taken_name_does_not_keep_its_node_alive() {
    let cluster = Cluster::start_with(1, |config| config.settings.node_lease = SHORT_LEASE).await;
    let mut silent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    silent.opened().await;
    until(
        "a stranger gets the name: the silent node is lost though strangers ask all the time",
        async || {
            let mut stranger = Agent::dial(&cluster, 0, hello("n1", "somebody-else")).await;
            match stranger.next().await {
                Body::Refusal(refusal) => {
                    assert_eq!(refusal.reason, "NODE_NAME_TAKEN", "{}", refusal.message);
                    None
                }
                Body::Welcome(_) => Some(()),
                other => panic!("unexpected answer {other:?}"),
            }
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_goes_down_and_its_tasks_are_replaced() {
    let cluster = Cluster::start_with(1, |config| config.settings.node_lease = SHORT_LEASE).await;
    let mut lost = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    let (_, complete) = lost.opened().await;
    let first = with_heartbeats(lost.say.clone(), async {
        cluster.jobs(0).apply_job(apply(service("web", 1))).await.unwrap();
        let (_, tasks) = lost.assigned(complete.results_in, 1).await;
        lost.report(tasks[0].task_id, RUNNING, 1).await;
        tasks[0].task_id
    })
    .await;
    drop(lost);
    let mut other = Agent::dial(&cluster, 0, hello("n2", "b")).await;
    let (_, complete) = other.opened().await;
    let (_, tasks) = with_heartbeats(other.say.clone(), other.assigned(complete.results_in, 1)).await;
    assert_ne!(tasks[0].task_id, first);
}

/// Keeps a session's node up for as long as `work` takes.
async fn with_heartbeats<T>(session: mpsc::Sender<pb::SessionRequest>, work: impl Future<Output = T>) -> T {
    let beat = async {
        let mut tick = tokio::time::interval(SHORT_LEASE / 6);
        loop {
            tick.tick().await;
            let heartbeat = session_request::Body::Heartbeat(pb::Heartbeat::default());
            let _gone = session.send(pb::SessionRequest { body: Some(heartbeat) }).await;
        }
    };
    tokio::select! {
        () = beat => unreachable!(),
        result = work => result,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_leader_moves_nothing() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut agent = Agent::dial(&cluster, leader, hello("n1", "a")).await;
    let (_, complete) = agent.opened().await;
    cluster.jobs(leader).apply_job(apply(service("web", 2))).await.unwrap();
    let (_, tasks) = agent.assigned(complete.results_in, 2).await;
    for task in &tasks {
        agent.report(task.task_id, RUNNING, 1).await;
        until("running", async || {
            (state_of(&cluster, leader, task.task_id).await == api::TaskState::Running).then_some(())
        })
        .await;
    }
    cluster.stop(leader).await;
    let next = successor(&cluster, leader).await;
    let mut agent = loop {
        let mut agent = Agent::dial(&cluster, next, hello("n1", "a")).await;
        match agent.next().await {
            Body::Welcome(_) => break agent,
            _ => tokio::task::yield_now().await,
        }
    };
    let Body::Complete(complete) = agent.next().await else { panic!("no complete set") };
    let ids = |set: &[pb::Assignment]| set.iter().map(|a| (a.task_id, a.desired_state)).collect::<Vec<_>>();
    assert_eq!(ids(&complete.assignments), ids(&tasks), "the same tasks, still desired");
    let list = api::ListTasksRequest { include_ended: true, ..api::ListTasksRequest::default() };
    let all = cluster.tasks(next).list_tasks(list).await.unwrap().into_inner().tasks;
    assert_eq!(all.len(), 2, "nothing was created or restarted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_lets_its_agents_go() {
    let mut cluster = Cluster::start_with_default_timers(3).await;
    let leader = cluster.leader().await;
    let mut agent = Agent::dial(&cluster, leader, hello("n1", "a")).await;
    agent.opened().await;
    for other in (0..3).filter(|i| *i != leader) {
        cluster.stop(other).await;
    }
    // The old leader must release the agent, so that it can find any new leader.
    let Body::Redirect(redirect) = agent.next().await else { panic!("no redirect") };
    assert_eq!(redirect.leader_address, "", "it knows no leader");
    assert!(agent.next_or_end().await.is_none());
    assert!(!cluster.manager(leader).node().leadership().borrow().me);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_holds_a_stream_in_reserve_until_it_leads() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut agent = Agent::dial(&cluster, leader, hello("n1", "a")).await;
    let (before, _) = agent.opened().await;
    let standby = || pb::Hello { standby: true, ..hello("n1", "a") };
    let mut held = BTreeMap::new();
    for other in (0..3).filter(|i| *i != leader) {
        held.insert(other, Agent::dial(&cluster, other, standby()).await);
    }
    cluster.stop(leader).await;
    let next = successor(&cluster, leader).await;
    let (welcome, _) = held.get_mut(&next).unwrap().opened().await;
    assert!(welcome.fence > before.fence);
    // The leader ignores the standby flag.
    let mut again = Agent::dial(&cluster, next, standby()).await;
    again.opened().await;
}
