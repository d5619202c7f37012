//! A mock manager controlled by the test.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_base::test_util::ReservedPort;
use quorate_base::{TaskGroup, TaskKind};
use quorate_model::{ClusterVersion, HealthState, TaskId, TaskState};
use quorate_pki::{Profile, Security};
use quorate_wire::agent::agent_service_server::{AgentService, AgentServiceServer};
use quorate_wire::agent::node_storage_service_server::NodeStorageServiceServer;
use quorate_wire::agent::proxy_service_server::ProxyServiceServer;
use quorate_wire::agent::relay_order::Order;
use quorate_wire::agent::{
    Assignment, AssignmentSet, Fence, Heard, Heartbeat, Hello, OpenRelay, Redirect, Refusal, RelayFault,
    RelayHello, RelayLine, RelayOrder, RelayRequest, RelayResponse, SessionRequest, SessionResponse,
    SetCheck, StatusAck, StatusMark, TaskSpec, TaskStatus, Wanted, Welcome, relay_request, relay_response,
    session_request, session_response, set_hash,
};
use quorate_wire::common;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::services::{Leader, NoStorage};
use super::{CLUSTER, soon};

/// A listening mock manager. [`Manager::accept`] returns its sessions.
pub(crate) struct Manager {
    pub(crate) address: String,
    sessions: tokio::sync::Mutex<mpsc::Receiver<Conn>>,
    standbys: tokio::sync::Mutex<mpsc::Receiver<Conn>>,
    relays: tokio::sync::Mutex<mpsc::Receiver<Relay>>,
    tasks: TaskGroup,
}

/// Which services a mock manager has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An agent's search does not find it, so it need not respond to heartbeats.
    Plain,
    /// An agent's search finds it as the leader.
    Findable,
    /// It lacks the calls of the floor's release.
    BeforeFloor,
}

/// The manager's side of a session.
pub(crate) struct Conn {
    pub(crate) hello: Hello,
    inbound: Streaming<SessionRequest>,
    outbound: mpsc::Sender<Result<SessionResponse, Status>>,
    pub(crate) fence: Fence,
    number: u64,
    members: std::collections::BTreeMap<TaskId, Wanted>,
    /// Statuses that nobody asked for yet.
    backlog: Vec<TaskStatus>,
}

/// The manager's side of a relay.
pub(crate) struct Relay {
    pub(crate) hello: RelayHello,
    inbound: Streaming<RelayRequest>,
    outbound: mpsc::Sender<Result<RelayResponse, Status>>,
}

struct Service {
    sessions: mpsc::Sender<Conn>,
    standbys: mpsc::Sender<Conn>,
    relays: mpsc::Sender<Relay>,
}

#[tonic::async_trait]
impl AgentService for Service {
    type SessionStream = ReceiverStream<Result<SessionResponse, Status>>;
    type RelayStream = ReceiverStream<Result<RelayResponse, Status>>;

    async fn relay(
        &self,
        request: Request<Streaming<RelayRequest>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let mut inbound = request.into_inner();
        let Some(RelayRequest { body: Some(relay_request::Body::Hello(hello)) }) = inbound.message().await?
        else {
            return Err(Status::invalid_argument("the first message must be hello"));
        };
        let (outbound, responses) = mpsc::channel(64);
        let relay = Relay { hello, inbound, outbound };
        self.relays.send(relay).await.map_err(|_| Status::unavailable("the test is over"))?;
        Ok(Response::new(ReceiverStream::new(responses)))
    }

    async fn session(
        &self,
        request: Request<Streaming<SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let mut inbound = request.into_inner();
        let Some(SessionRequest { body: Some(session_request::Body::Hello(hello)) }) =
            inbound.message().await?
        else {
            return Err(Status::invalid_argument("the first message must be hello"));
        };
        let (outbound, responses) = mpsc::channel(64);
        let fence = Fence { epoch: 1, term: 1 };
        let conn = Conn {
            hello,
            inbound,
            outbound,
            fence,
            number: 0,
            members: Default::default(),
            backlog: Vec::new(),
        };
        let taken = if conn.hello.standby { &self.standbys } else { &self.sessions };
        taken.send(conn).await.map_err(|_| Status::unavailable("the test is over"))?;
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

impl Manager {
    pub(crate) async fn start() -> Self {
        Self::start_as(Kind::Plain).await
    }

    pub(crate) async fn start_as(kind: Kind) -> Self {
        // The port stays reserved after a kill, so it refuses connections and can be reused.
        Self::start_at(ReservedPort::new().unwrap().leak(), kind).await
    }

    pub(crate) async fn start_at(address: SocketAddr, kind: Kind) -> Self {
        let security = Security::default();
        let listener = security.listen(Profile::Agent, address).await.unwrap();
        let address = listener.local_addr().to_string();
        let (sender, sessions) = mpsc::channel(64);
        let (reserve, standbys) = mpsc::channel(64);
        let (dialled, relays) = mpsc::channel(128);
        let tasks = super::group();
        let service =
            AgentServiceServer::new(Service { sessions: sender, standbys: reserve, relays: dialled });
        let server = security
            .server(Profile::Agent)
            .add_service(service)
            .add_optional_service(
                (kind != Kind::BeforeFloor).then(|| NodeStorageServiceServer::new(NoStorage)),
            )
            .add_optional_service((kind == Kind::Findable).then(|| ProxyServiceServer::new(Leader)));
        tasks.spawn(TaskKind::critical("manager"), server.serve_with_incoming(listener.incoming()));
        Self {
            address,
            sessions: tokio::sync::Mutex::new(sessions),
            standbys: tokio::sync::Mutex::new(standbys),
            relays: tokio::sync::Mutex::new(relays),
            tasks,
        }
    }

    /// The next session.
    pub(crate) async fn accept(&self) -> Conn {
        soon("a session", async { self.sessions.lock().await.recv().await.unwrap() }).await
    }

    /// Whether a hello waits for [`Self::accept`].
    pub(crate) async fn has_hello(&self) -> bool {
        !self.sessions.lock().await.is_empty()
    }

    /// The next standby stream.
    pub(crate) async fn accept_standby(&self) -> Conn {
        soon("a stream in reserve", async { self.standbys.lock().await.recv().await.unwrap() }).await
    }

    /// Opens a relay and sends it a request.
    pub(crate) async fn relay(&self, conn: &Conn, order: Order) -> Relay {
        conn.send(session_response::Body::OpenRelay(OpenRelay { relay_id: "r1".to_owned() })).await;
        let next = async { self.relays.lock().await.recv().await.unwrap() };
        let relay = soon("a relay", next).await;
        assert_eq!((relay.hello.relay_id.as_str(), relay.hello.node.as_str()), ("r1", "n1"));
        relay.say(relay_response::Body::Order(RelayOrder { order: Some(order) })).await;
        relay
    }

    /// The next session, welcomed with an empty complete set in `term`.
    pub(crate) async fn accept_as_leader(&self, term: u64) -> Conn {
        let mut conn = self.accept().await;
        conn.fence.term = term;
        conn.welcome(&[]).await;
        conn
    }

    /// Stops listening. Open sessions last until they are dropped.
    pub(crate) async fn kill(self) {
        self.tasks.shutdown(Duration::ZERO).await;
    }
}

impl Relay {
    pub(crate) async fn say(&self, body: relay_response::Body) {
        self.outbound.send(Ok(RelayResponse { body: Some(body) })).await.unwrap();
    }

    /// The next message; `None` when the agent ended the relay.
    pub(crate) async fn next(&mut self) -> Option<relay_request::Body> {
        let next = soon("a message of the relay", self.inbound.message()).await;
        next.ok().flatten().map(|request| request.body.unwrap())
    }

    /// All lines until the agent says that it is done, and ends the relay.
    pub(crate) async fn lines(&mut self) -> Vec<RelayLine> {
        let mut all = Vec::new();
        loop {
            match self.next().await.expect("the agent must say that it is done") {
                relay_request::Body::Lines(lines) => all.extend(lines.lines),
                relay_request::Body::Done(_) => {
                    assert_eq!(self.next().await, None, "nothing comes after the end");
                    return all;
                }
                other => panic!("a line was expected, not {other:?}"),
            }
        }
    }

    /// Reads on until a line holds `text`.
    pub(crate) async fn line(&mut self, text: &str) {
        loop {
            match self.next().await.expect(text) {
                relay_request::Body::Lines(lines)
                    if lines.lines.iter().any(|line| *line.data == *text.as_bytes()) =>
                {
                    return;
                }
                _ => {}
            }
        }
    }

    /// Parses the command's first output as a PID.
    pub(crate) async fn pid(&mut self) -> u32 {
        loop {
            if let relay_request::Body::Stdout(bytes) = self.next().await.expect("a pid") {
                return String::from_utf8(bytes.to_vec()).unwrap().trim().parse().unwrap();
            }
        }
    }

    /// The fault that ends it.
    pub(crate) async fn fault(&mut self) -> RelayFault {
        loop {
            if let relay_request::Body::Fault(fault) = self.next().await.expect("a fault") {
                return fault;
            }
        }
    }

    /// A command's whole output, and its exit code.
    pub(crate) async fn outcome(&mut self) -> (String, String, i32) {
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();
        loop {
            match self.next().await.expect("an exit code") {
                relay_request::Body::Started(_) => {}
                relay_request::Body::Stdout(bytes) => stdout.extend(bytes),
                relay_request::Body::Stderr(bytes) => stderr.extend(bytes),
                relay_request::Body::ExitCode(code) => {
                    let text = |bytes| String::from_utf8(bytes).unwrap();
                    return (text(stdout), text(stderr), code);
                }
                other => panic!("not of a command: {other:?}"),
            }
        }
    }
}

/// The text of lines.
pub(crate) fn texts(lines: &[RelayLine]) -> Vec<String> {
    lines.iter().map(|line| String::from_utf8(line.data.to_vec()).unwrap()).collect()
}

impl Conn {
    pub(crate) async fn send(&self, body: session_response::Body) {
        self.outbound.send(Ok(SessionResponse { body: Some(body) })).await.unwrap();
    }

    pub(crate) async fn welcome(&self, managers: &[&str]) {
        self.welcome_with(|welcome| welcome.managers = managers.iter().map(|m| (*m).to_owned()).collect())
            .await;
    }

    pub(crate) async fn welcome_with(&self, change: impl FnOnce(&mut Welcome)) {
        let mut welcome = Welcome {
            fence: Some(self.fence),
            cluster_id: CLUSTER.to_owned(),
            leader: "m1".to_owned(),
            heartbeat: Some(quorate_wire::common::duration(Duration::from_millis(50))),
            lease: Some(quorate_wire::common::duration(Duration::from_secs(120))),
            managers: Vec::new(),
            node_id: 1,
            cluster_version: ClusterVersion::NEWEST.0,
            position: None,
        };
        change(&mut welcome);
        self.send(session_response::Body::Welcome(welcome)).await;
    }

    pub(crate) async fn redirect(&self, leader: &str, managers: &[&str]) {
        let managers = managers.iter().map(|m| (*m).to_owned()).collect();
        self.send(session_response::Body::Redirect(Redirect { leader_address: leader.to_owned(), managers }))
            .await;
    }

    pub(crate) async fn refuse(&self, reason: &str, message: &str) {
        let refusal =
            Refusal { reason: reason.to_owned(), message: message.to_owned(), ..Refusal::default() };
        self.send(session_response::Body::Refusal(refusal)).await;
    }

    fn set(&mut self, applies_to: u64, assignments: Vec<Assignment>, removals: Vec<u64>) -> AssignmentSet {
        for assignment in &assignments {
            let desired = TaskState::from_number(assignment.desired_state as u16).unwrap();
            let wanted = Wanted { desired, restarts_asked: assignment.restarts_asked, control: 0 };
            self.members.insert(TaskId(assignment.task_id), wanted);
        }
        for id in &removals {
            self.members.remove(&TaskId(*id));
        }
        self.number += 1;
        AssignmentSet {
            fence: Some(self.fence),
            applies_to,
            results_in: self.number,
            assignments,
            removals,
            set_hash: set_hash(self.members.clone()),
            ..AssignmentSet::default()
        }
    }

    pub(crate) async fn complete(&mut self, assignments: Vec<Assignment>) {
        self.members.clear();
        let set = self.set(0, assignments, Vec::new());
        self.send(session_response::Body::Complete(set)).await;
    }

    /// Sends the hash of these tasks for the agent to check.
    pub(crate) async fn check(&mut self, tasks: &[u64]) {
        let wanted = Wanted { desired: TaskState::Running, restarts_asked: 0, control: 0 };
        self.members = tasks.iter().map(|id| (TaskId(*id), wanted)).collect();
        self.number += 1;
        let fence = Some(self.fence);
        let set_hash = set_hash(self.members.clone());
        let check = SetCheck { fence, results_in: self.number, set_hash };
        self.send(session_response::Body::Check(check)).await;
    }

    pub(crate) async fn increment(&mut self, assignments: Vec<Assignment>, removals: Vec<u64>) {
        let set = self.set(self.number, assignments, removals);
        self.send(session_response::Body::Increment(set)).await;
    }

    /// Sends the differences from the set that the agent holds, after which it has that of the last check.
    pub(crate) async fn resume(&mut self, assignments: Vec<Assignment>, removals: Vec<u64>) {
        let set = AssignmentSet { resumes: true, ..self.set(self.number, assignments, removals) };
        self.send(session_response::Body::Increment(set)).await;
    }

    /// An increment that does not fit what was sent before.
    pub(crate) async fn increment_after_a_lost_one(&mut self) {
        self.number += 1;
        let set = self.set(self.number, Vec::new(), Vec::new());
        self.send(session_response::Body::Increment(set)).await;
    }

    pub(crate) async fn ack(&self, status: &TaskStatus) {
        let marks = vec![StatusMark { task_id: status.task_id, seq: status.seq }];
        self.send(session_response::Body::Ack(StatusAck { marks })).await;
    }

    /// The next message; `None` when the agent ended the session.
    pub(crate) async fn next(&mut self) -> Option<session_request::Body> {
        let next = soon("a message of the agent", self.inbound.message()).await;
        next.ok().flatten().map(|request| request.body.unwrap())
    }

    /// Ends the session, and waits until the agent knows.
    pub(crate) async fn end(mut self) {
        drop(self.outbound);
        while soon("the end", self.inbound.message()).await.is_ok_and(|message| message.is_some()) {}
    }

    /// Waits until the agent ends the session.
    pub(crate) async fn ended(&mut self) {
        while self.next().await.is_some() {}
    }

    /// Answers heartbeats and nothing else, until the agent ends the session.
    pub(crate) async fn hears_until_ended(&mut self) {
        while let Some(body) = self.next().await {
            if matches!(body, session_request::Body::Heartbeat(_)) {
                let heard = session_response::Body::Heard(Heard::default());
                // The agent may be gone already.
                let _ = self.outbound.send(Ok(SessionResponse { body: Some(heard) })).await;
            }
        }
    }

    /// Waits for a heartbeat that says that set `number` is applied.
    pub(crate) async fn applied(&mut self, number: u64) {
        loop {
            match self.next().await.expect("the session is open") {
                session_request::Body::Heartbeat(beat) if beat.applied_sequence == number => return,
                _ => {}
            }
        }
    }

    /// The next heartbeat that `wanted` takes. Statuses are kept for later.
    pub(crate) async fn heartbeat(&mut self, wanted: impl Fn(&Heartbeat) -> bool) -> Heartbeat {
        loop {
            match self.next().await.expect("the session is open") {
                session_request::Body::Heartbeat(beat) if wanted(&beat) => return beat,
                session_request::Body::Status(batch) => self.backlog.extend(batch.statuses),
                _ => {}
            }
        }
    }

    /// The next status of `task` that `wanted` takes; those of other tasks are kept for later. Acknowledges nothing.
    pub(crate) async fn status(&mut self, task: u64, wanted: impl Fn(&TaskStatus) -> bool) -> TaskStatus {
        loop {
            let mut found = None;
            self.backlog.retain(|status| {
                if status.task_id != task || found.is_some() {
                    return true;
                }
                found = wanted(status).then(|| status.clone());
                false
            });
            if let Some(status) = found {
                return status;
            }
            if let session_request::Body::Status(batch) = self.next().await.expect("the session is open") {
                self.backlog.extend(batch.statuses);
            }
        }
    }

    /// The next status of `task` in `state`, acknowledged.
    pub(crate) async fn reaches(&mut self, task: u64, state: TaskState) -> TaskStatus {
        let status = self.status(task, |status| status.state == u32::from(state.number())).await;
        self.ack(&status).await;
        status
    }
}

/// A task of the fake runtime, programmed by `env`.
pub(crate) fn fake_task(id: u64, env: &[(&str, &str)]) -> Assignment {
    let env = env.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    assignment(id, common::ContainerSpec { runtime: common::Runtime::Fake.into(), env, ..Default::default() })
}

/// A task that runs `sh -c SCRIPT`.
pub(crate) fn process_task(id: u64, script: &str) -> Assignment {
    let command = ["sh", "-c", script].map(str::to_owned).to_vec();
    assignment(
        id,
        common::ContainerSpec { runtime: common::Runtime::Process.into(), command, ..Default::default() },
    )
}

pub(crate) fn assignment(id: u64, container: common::ContainerSpec) -> Assignment {
    let restart = common::RestartPolicy {
        delay: Some(quorate_wire::common::duration(Duration::from_millis(20))),
        max_delay: Some(quorate_wire::common::duration(Duration::from_millis(100))),
        ..Default::default()
    };
    let containers = [("main".to_owned(), container)].into();
    Assignment {
        task_id: id,
        namespace: "default".to_owned(),
        job: "web".to_owned(),
        job_version: 1,
        slot: 0,
        desired_state: TaskState::Running.number().into(),
        spec: Some(TaskSpec { containers, restart: Some(restart), ..Default::default() }),
        observed_state: TaskState::Assigned.number().into(),
        observed_seq: 0,
        restarts_asked: 0,
        traceparent: String::new(),
        ..Assignment::default()
    }
}

/// Sets the desired state of an assignment.
pub(crate) fn desired(mut assignment: Assignment, state: TaskState) -> Assignment {
    assignment.desired_state = state.number().into();
    assignment
}

/// Enables runtime variables in an assignment and sets `VALUE` in its environment.
pub(crate) fn with_variable(mut assignment: Assignment, value: &str) -> Assignment {
    let container = assignment.spec.as_mut().unwrap().containers.get_mut("main").unwrap();
    container.options.get_or_insert_default().expand_variables = true;
    container.env.insert("VALUE".to_owned(), value.to_owned());
    assignment
}

/// Sets the container's options, given in the API's JSON form.
pub(crate) fn with_options(mut assignment: Assignment, options: serde_json::Value) -> Assignment {
    let container = assignment.spec.as_mut().unwrap().containers.get_mut("main").unwrap();
    container.options = Some(serde_json::from_value(options).unwrap());
    assignment
}

/// Matches a status with this health.
pub(crate) fn is(state: HealthState) -> impl Fn(&TaskStatus) -> bool {
    move |status| status.health.as_ref().is_some_and(|health| health.state == u32::from(state.number()))
}

/// Adds the main container of `other` under another name, with options in the API's JSON form.
pub(crate) fn add_container(
    task: &mut Assignment,
    name: &str,
    other: Assignment,
    options: serde_json::Value,
) {
    let container = with_options(other, options).spec.unwrap().containers.remove("main").unwrap();
    task.spec.as_mut().unwrap().containers.insert(name.to_owned(), container);
}

impl Conn {
    /// Sends the next request for one container of `task`, given in its JSON form, and returns its generation.
    pub(crate) async fn request(
        &mut self,
        task: &mut Assignment,
        container: &str,
        request: serde_json::Value,
    ) -> u32 {
        let control = task.control.get_or_insert_default();
        let generation = control.generation + 1;
        control.generation = generation;
        let request = quorate_model::control::ContainerControl {
            generation,
            ..serde_json::from_value(request).unwrap()
        };
        control.containers.insert(container.to_owned(), request);
        self.increment(vec![task.clone()], Vec::new()).await;
        generation
    }

    /// Like [`Self::request`], and returns the status that confirms it.
    pub(crate) async fn control(
        &mut self,
        task: &mut Assignment,
        container: &str,
        request: serde_json::Value,
    ) -> TaskStatus {
        let generation = self.request(task, container, request).await;
        self.status(task.task_id, |status| status.control_done == generation).await
    }
}
