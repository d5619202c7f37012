//! End-to-end tracing of a job submission through managers and an agent to a collector.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use quorate_agent::fleet::{FakeFleet, FleetConfig};
use quorate_base::{Clock, TaskGroup, TaskKind};
use quorate_manager::{Listeners, Manager, ManagerConfig};
use quorate_model::{Name, Resources, TraceContext};
use quorate_pki::{Profile, Security};
use quorate_telemetry::trace::start_to;
use quorate_wire::api::{self, job_service_client::JobServiceClient, job_spec::Kind};
use quorate_wire::common;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// Upper bound for waiting on a condition.
const PATIENCE: Duration = Duration::from_secs(60);
const CALLER: TraceContext = TraceContext { trace_id: [7; 16], span_id: [8; 8], flags: 1 };
const UNSAMPLED: TraceContext = TraceContext { trace_id: [9; 16], span_id: [8; 8], flags: 0 };

/// Records exported spans.
#[derive(Clone, Default)]
struct Collector(Arc<watch::Sender<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request.into_inner().resource_spans.into_iter().flat_map(|of| of.scope_spans);
        self.0.send_modify(|all| all.extend(scopes.flat_map(|scope| scope.spans)));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// Starts serving and returns the endpoint.
    async fn serve(&self, group: &TaskGroup) -> String {
        let security = Security::PlaintextLoopback;
        let listener = security.listen(Profile::Api, "127.0.0.1:0".parse().unwrap()).await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr());
        let service = TraceServiceServer::new(self.clone());
        let served =
            security.server(Profile::Api).add_service(service).serve_with_incoming(listener.incoming());
        group.spawn(TaskKind::critical("collector"), served);
        endpoint
    }

    /// Waits until the spans of a trace satisfy `enough`.
    async fn wait(&self, trace: TraceContext, enough: impl Fn(&[Span]) -> bool) -> Vec<Span> {
        let mut all = self.0.subscribe();
        let of = |all: &Vec<Span>| -> Vec<Span> {
            all.iter().filter(|span| span.trace_id == trace.trace_id).cloned().collect()
        };
        let waited = tokio::time::timeout(PATIENCE, all.wait_for(|all| enough(&of(all)))).await;
        let seen = of(&self.0.borrow());
        assert!(waited.is_ok(), "these are not all: {seen:#?}");
        seen
    }
}

fn group(name: &str) -> TaskGroup {
    TaskGroup::new(name, |failure| eprintln!("{failure}"))
}

/// Starts three managers and waits for the cluster to form.
async fn managers(dir: &Path) -> Vec<Manager> {
    let mut prepared = Vec::new();
    for name in ["m1", "m2", "m3"] {
        let config = ManagerConfig::on_loopback(name.parse().unwrap(), dir.join(name));
        let listeners = Listeners::bind(&config).await.unwrap();
        prepared.push((config, listeners));
    }
    let peers: BTreeMap<Name, String> = prepared
        .iter()
        .map(|(config, listeners)| (config.name.clone(), listeners.addresses().raft.to_string()))
        .collect();
    let mut managers = Vec::new();
    for (config, listeners) in prepared {
        let config = ManagerConfig { managers: peers.clone(), ..config };
        let started = Manager::start_on(config, listeners, Clock::system(), group("manager")).await;
        managers.push(started.unwrap());
    }
    for manager in &managers {
        let all = async {
            let mut applied = manager.node().applied();
            while manager.node().view().managers().count() < 3 {
                applied.changed().await.unwrap();
            }
        };
        tokio::time::timeout(PATIENCE, all).await.unwrap();
    }
    managers
}

/// A service of the fake runtime with an image to pull.
fn service(name: &str) -> api::ApplyJobRequest {
    let container = common::ContainerSpec {
        runtime: common::Runtime::Fake.into(),
        image: "web:1".to_owned(),
        reserve: Some(common::Resources { cpu_millis: 10, memory_bytes: 1 << 20 }),
        ..common::ContainerSpec::default()
    };
    let spec = api::JobSpec {
        name: name.to_owned(),
        kind: Some(Kind::Service(api::ServiceSpec { replicas: 1 })),
        containers: [("app".to_owned(), container)].into(),
        ..api::JobSpec::default()
    };
    api::ApplyJobRequest { spec: Some(spec), ..api::ApplyJobRequest::default() }
}

fn within<Q>(context: TraceContext, body: Q) -> Request<Q> {
    let mut request = Request::new(body);
    request.metadata_mut().insert("traceparent", context.to_string().parse().unwrap());
    request
}

fn field(span: &Span, name: &str) -> String {
    let value = span.attributes.iter().find(|field| field.key == name).and_then(|field| field.value.clone());
    match value.and_then(|value| value.value) {
        Some(Value::StringValue(text)) => text,
        other => panic!("{}: {name} is {other:?}", span.name),
    }
}

/// The one span of that name below `parent`.
fn below<'a>(spans: &'a [Span], name: &str, parent: &[u8]) -> &'a Span {
    let found: Vec<_> =
        spans.iter().filter(|span| span.name == name && span.parent_span_id == parent).collect();
    assert_eq!(found.len(), 1, "{name} below {parent:?} in {spans:#?}");
    found[0]
}

/// A CLI command starts a trace that contains its API calls.
async fn of_a_verb(collector: &Collector, endpoint: String, manager: String, home: &Path) {
    let mut quorate = Command::new(env!("CARGO_BIN_EXE_quorate"));
    quorate
        .args(["-m", &manager, "job", "ls"])
        .env("HOME", home)
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint);
    let output = tokio::task::spawn_blocking(move || quorate.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    let mut all = collector.0.subscribe();
    let both = |all: &Vec<Span>| {
        let verb = all.iter().find(|span| span.name == "quorate job ls")?;
        let calls = |span: &&Span| span.trace_id == verb.trace_id && span.parent_span_id == verb.span_id;
        all.iter().filter(calls).any(|span| span.name == "JobService/ListJobs").then(|| verb.clone())
    };
    let waited = tokio::time::timeout(PATIENCE, all.wait_for(|all| both(all).is_some())).await;
    assert!(waited.is_ok(), "{:#?}", collector.0.borrow());
    drop(waited);
    let verb = both(&collector.0.borrow()).unwrap();
    assert!(verb.parent_span_id.is_empty(), "{verb:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_trace_goes_from_the_callers_span_to_the_running_task() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Clock::system();
    let root = group("test");
    let collector = Collector::default();
    let endpoint = collector.serve(&root).await;
    let exporter = start_to(&endpoint, "quorate-test", "all").unwrap();
    let managers = managers(dir.path()).await;
    let leads = |manager: &&Manager| manager.node().leadership().borrow().me;
    let follower = managers.iter().find(|manager| !leads(manager)).unwrap();
    let fleet = FleetConfig {
        count: 1,
        prefix: "n".to_owned(),
        managers: managers.iter().map(|manager| manager.addresses().agents.to_string()).collect(),
        security: Security::PlaintextLoopback,
        capacity: Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 },
        labels: BTreeMap::new(),
        network_map: None,
    };
    let fleet = FakeFleet::start(&fleet, &clock, &root).await.unwrap();
    fleet.wait_ready().await;

    let channel = Channel::from_shared(format!("http://{}", follower.addresses().api)).unwrap();
    let mut jobs = JobServiceClient::new(channel.connect_lazy());
    // First, so that its spans would be here before those that are waited for.
    jobs.apply_job(within(UNSAMPLED, service("quiet"))).await.unwrap();
    let before = clock.now();
    jobs.apply_job(within(CALLER, service("web"))).await.unwrap();
    let spans = collector.wait(CALLER, |spans| {
        ["agent.start", "dispatch", "schedule", "raft.propose"]
            .iter()
            .all(|name| spans.iter().any(|span| span.name == *name))
            && spans.iter().filter(|span| span.name == "JobService/ApplyJob").count() == 2
    });
    let spans = spans.await;

    let first = below(&spans, "JobService/ApplyJob", &CALLER.span_id);
    let second = below(&spans, "JobService/ApplyJob", &first.span_id);
    assert_ne!(field(first, "quorate.manager"), field(second, "quorate.manager"));
    let propose = below(&spans, "raft.propose", &second.span_id);
    let commit = below(&spans, "raft.commit", &propose.span_id);
    let schedule = below(&spans, "schedule", &propose.span_id);
    let dispatch = below(&spans, "dispatch", &propose.span_id);
    let start = below(&spans, "agent.start", &propose.span_id);
    assert_eq!((field(start, "quorate.node"), field(dispatch, "quorate.node")), ("n1".into(), "n1".into()));
    assert_eq!(field(start, "quorate.task"), field(schedule, "quorate.task"));
    let parts = ["pull", "create", "start"].map(|name| below(&spans, name, &start.span_id));
    assert_eq!(spans.len(), 10, "there are no others: {spans:#?}");
    for order in [&[first, second, propose, commit][..], &[propose, schedule, dispatch, start], &parts] {
        assert!(order.is_sorted_by_key(|span| span.start_time_unix_nano), "{order:#?}");
    }
    let earliest = spans.iter().map(|span| span.start_time_unix_nano).min().unwrap();
    assert!(earliest >= before.as_millis() * 1_000_000);
    assert!(spans.iter().all(|span| span.end_time_unix_nano >= span.start_time_unix_nano));
    assert!(spans.iter().all(|span| span.status.as_ref().is_none_or(|status| status.code == 0)));

    of_a_verb(&collector, endpoint, follower.addresses().api.to_string(), dir.path()).await;

    fleet.shutdown().await;
    for manager in managers {
        manager.shutdown().await;
    }
    exporter.stop().await;
    let all = collector.0.borrow().clone();
    assert!(all.iter().all(|span| span.trace_id != UNSAMPLED.trace_id), "only what is sampled is recorded");
    root.shutdown(Duration::from_secs(5)).await;
}
