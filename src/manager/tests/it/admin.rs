//! The admin port: probes, logs and metrics.

use bytes::Bytes;
use quorate_telemetry::logging::{self, Format, Identity, LogConfig};
use quorate_wire::{api as pb, json::Encoded};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tonic::{Code, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, PATIENCE, channel, until},
    reports::metric,
    writes::{apply, service},
};

const RUNNING: u32 = 512;

/// Sends a request to the first member's admin port and returns the status and body.
async fn ask(cluster: &Cluster, verb: &str, path: &str, body: &str) -> (u16, String) {
    ask_at(cluster, 0, verb, path, body).await
}

async fn ask_at(cluster: &Cluster, at: usize, verb: &str, path: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(cluster.members[at].addresses.admin).await.unwrap();
    let length = body.len();
    let head =
        format!("{verb} {path} HTTP/1.1\r\nHost: m\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_filter_is_shown_changed_lent_and_refused_and_lines_are_served() {
    let config = LogConfig {
        filter: "info".to_owned(),
        format: Format::Json,
        identity: Identity::Manager("m1".to_owned()),
    };
    // No other test of this process sets up logging.
    let log = logging::init(config).unwrap();
    let cluster = Cluster::start_with(1, |config| config.log = Some(log.clone())).await;
    let get = async |path| ask(&cluster, "GET", path, "").await;
    let put = async |path, filter| ask(&cluster, "PUT", path, filter).await;

    assert_eq!(get("/log-level").await, (200, "info\n".to_owned()));
    assert_eq!(put("/log-level", "warn\n").await, (200, "warn\n".to_owned()));
    assert_eq!(get("/log-level").await, (200, "warn\n".to_owned()));
    assert_eq!(put("/log-level", "info").await.0, 200);

    let (status, words) = put("/log-level", "inof").await;
    assert_eq!((status, &*words), (400, &*format!("{}\n", log.set_filter("inof").unwrap_err())));
    for bad in ["/log-level?for=soon", "/log-level?for=0s", "/log-level?for=48h", "/log-level?four=1m"] {
        let (status, words) = put(bad, "debug").await;
        assert!(status == 400 && words.contains("for"), "{bad}: {status} {words}");
    }
    assert_eq!(get("/log-level").await.1, "info\n", "what is refused changes nothing");

    assert_eq!(put("/log-level?for=1h", "debug").await, (200, "debug for 1h\n".to_owned()));
    assert_eq!(get("/log-level").await.1, "debug\n");
    assert_eq!(put("/log-level?for=1ms", "trace").await, (200, "trace for 1ms\n".to_owned()));
    until("the filter that lasts", async || (get("/log-level").await.1 == "info\n").then_some(())).await;

    let (status, lines) = get("/logs?since=10m").await;
    assert!(status == 200 && lines.contains("\"msg\":\"manager started\""), "{lines}");
    assert_eq!(get("/logs?since=yesterday").await.0, 400);
    failures_leave_lines(&cluster, get, put).await;
}

/// Failed calls are logged with their method and trace ID, subject to a rate limit.
async fn failures_leave_lines(
    cluster: &Cluster,
    get: impl AsyncFn(&'static str) -> (u16, String),
    put: impl AsyncFn(&'static str, &'static str) -> (u16, String),
) {
    let failed = async |reason: &str| -> Vec<serde_json::Value> {
        let (_, lines) = get("/logs?since=10m").await;
        let lines = lines.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        lines.filter(|line| line["msg"] == "a call failed" && line["reason"] == reason).collect()
    };
    let missing = || pb::GetJobRequest { name: "none".into(), ..Default::default() };
    cluster.jobs(0).get_job(missing()).await.unwrap_err();
    assert!(failed("JOB_NOT_FOUND").await.is_empty(), "a refusal is the caller's business");
    put("/log-level", "info,quorate_manager=debug").await;
    cluster.jobs(0).get_job(missing()).await.unwrap_err();
    let lines = failed("JOB_NOT_FOUND").await;
    assert_eq!((lines.len(), &lines[0]["job"]), (1, &"default/none".into()));

    let channel = channel(&cluster.members[0].addresses.api.to_string());
    let trace = "00-07070707070707070707070707070707-0808080808080808-01";
    for _ in 0..30 {
        // Invalid protobuf: field number 0.
        let mut request = tonic::Request::new(Bytes::from_static(&[0]));
        request.metadata_mut().insert("traceparent", trace.parse().unwrap());
        let mut grpc = Grpc::new(channel.clone());
        grpc.ready().await.unwrap();
        let path = PathAndQuery::from_static("/quorate.api.v1.JobService/GetJob");
        assert_eq!(grpc.unary(request, path, Encoded).await.unwrap_err().code(), Code::InvalidArgument);
    }
    let lines = failed("ARGUMENT_INVALID").await;
    assert_eq!(lines.len(), 10, "{lines:?}");
    assert_eq!((&lines[0]["level"], &lines[0]["method"]), (&"DEBUG".into(), &"JobService/GetJob".into()));
    assert_eq!(lines[0]["trace_id"], "07".repeat(16));
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_serves_probes_settings_and_snapshots() {
    let cluster = Cluster::start(1).await;
    for verb in ["GET", "HEAD", "OPTIONS"] {
        assert_eq!(ask(&cluster, verb, "/readyz", "").await.0, 200, "{verb}");
        assert_eq!(ask(&cluster, verb, "/follower", "").await.0, 503, "{verb}");
    }
    until("it has applied all", async || {
        (ask(&cluster, "GET", "/readyz?max_lag=0", "").await == (200, "ready\n".to_owned())).then_some(())
    })
    .await;
    assert_eq!(ask(&cluster, "GET", "/readyz?max_lag=few", "").await.0, 400);

    let (_, text) = ask(&cluster, "GET", "/config", "").await;
    let settings: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&settings["node"]["name"], &settings["nodes"]["lease"]), (&"m1".into(), &"1m".into()));
    assert_eq!(ask(&cluster, "GET", "/images", "").await, (200, "[]\n".to_owned()));
    cluster.manager(0).node().build_snapshot().await.unwrap();
    until("an image", async || {
        let (_, text) = ask(&cluster, "GET", "/images", "").await;
        let images: serde_json::Value = serde_json::from_str(&text).unwrap();
        (images[0]["revision"].as_u64()? > 0 && images[0]["stateBytes"].as_u64()? > 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_drains_is_not_ready_but_serves_on() {
    let cluster = Cluster::start_with(1, |config| config.drain = PATIENCE * 2).await;
    let serves = async {
        until("not ready", async || (ask(&cluster, "GET", "/readyz", "").await.0 == 503).then_some(())).await;
        let mut health = HealthClient::new(channel(&cluster.members[0].addresses.api.to_string()));
        until("not serving", async || {
            let request = HealthCheckRequest { service: String::new() };
            let status = health.check(request).await.unwrap().into_inner().status();
            (status == ServingStatus::NotServing).then_some(())
        })
        .await;
        cluster.jobs(0).apply_job(apply(service("web", 1))).await.unwrap();
    };
    tokio::select! {
        () = cluster.manager(0).drain() => panic!("it did not wait"),
        () = serves => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_drains_has_a_successor_before_it_stops() {
    let cluster = Cluster::start_with(3, |config| config.drain = PATIENCE * 2).await;
    let old = cluster.leader().await;
    let handed = async {
        let leads = async || (0..3).find(|at| cluster.manager(*at).node().leadership().borrow().me);
        until("another leader", async || leads().await.filter(|new| *new != old)).await;
        // Its callers are served all the while.
        cluster.jobs(old).apply_job(apply(service("web", 1))).await.unwrap();
    };
    tokio::select! {
        () = cluster.manager(old).drain() => panic!("it did not wait"),
        () = handed => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_loses_the_others_shows_it() {
    let mut cluster = Cluster::start_with_default_timers(3).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    let series = |metric: &str, at: usize| {
        format!("quorate_raft_peer_{metric}{{peer=\"{}\"}}", cluster.members[at].name)
    };
    let times = others.iter().map(|at| series("rtt_seconds", *at));
    let failures = others.iter().map(|at| series("failures_total", *at));
    let times: Vec<_> = times.collect();
    let failures: Vec<_> = failures.collect();
    for series in times {
        until(&series, async || metric(&cluster, leader, &series).await.filter(|took| *took > 0.0)).await;
    }
    for at in others {
        cluster.stop(at).await;
    }
    for series in failures {
        until(&series, async || metric(&cluster, leader, &series).await.filter(|count| *count > 0.0)).await;
    }
    let series = "quorate_raft_last_contact_seconds";
    until(series, async || metric(&cluster, leader, series).await.filter(|ago| *ago > 0.0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_measured_by_method_and_code() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    jobs.list_jobs(pb::ListJobsRequest::default()).await.unwrap();
    let missing =
        pb::GetJobRequest { namespace: "default".into(), name: "none".into(), ..Default::default() };
    assert_eq!(jobs.get_job(missing).await.unwrap_err().code(), Code::NotFound);
    let series = |method: &str, code: &str| {
        format!(
            "quorate_rpc_server_call_duration_seconds_count{{rpc_method=\"{method}\",rpc_response_status_code=\"{code}\"}} 1"
        )
    };
    // A call is over on the server a moment after its client knows.
    for wanted in [series("JobService/ListJobs", "OK"), series("JobService/GetJob", "NOT_FOUND")] {
        let shown = async || ask(&cluster, "GET", "/metrics", "").await.1.contains(&wanted).then_some(());
        until(&wanted, shown).await;
    }
    let (_, text) = ask(&cluster, "GET", "/metrics", "").await;
    for name in [
        "jobs",
        "tasks",
        "nodes",
        "scheduler_pending_tasks",
        "build_info",
        "raft_leader_changes_total",
        "raft_voters 1",
        "cluster_capacity{resource=\"cpu_cores\"}",
        "cluster_allocated{resource=\"memory_bytes\"}",
        "store_size_bytes{kind=\"snapshot\"}",
        "store_write_bytes_total",
        "process_open_fds",
        "tokio_workers{runtime=\"main\"}",
        "tokio_busy_seconds{runtime=\"consensus\"}",
        "tokio_busy_seconds{runtime=\"api\"}",
    ] {
        assert!(text.contains(&format!("\nquorate_{name}")), "{name} is missing:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_tasks_are_counted_by_reason_and_those_that_run_are_measured() {
    let cluster = Cluster::start(1).await;
    let shows = async |line: &str| {
        let line = format!("\n{line}\n");
        until(&line, async || ask(&cluster, "GET", "/metrics", "").await.1.contains(&line).then_some(()))
            .await;
    };
    cluster.jobs(0).apply_job(apply(service("web", 2))).await.unwrap();
    shows("quorate_scheduler_pending_tasks{reason=\"no_node\"} 2").await;

    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    let (_, set) = agent.opened().await;
    let (_, tasks) = agent.assigned(set.results_in, 2 - set.assignments.len()).await;
    let task = set.assignments.iter().chain(&tasks).next().unwrap().task_id;
    agent.report(task, RUNNING, 1).await;
    shows("quorate_scheduler_submit_to_running_seconds_count 1").await;
    agent.report(task, RUNNING, 2).await;
    shows("quorate_agent_status_batches_total 2").await;
    for line in [
        "quorate_scheduler_submit_to_running_seconds_count 1",
        "quorate_scheduler_pending_tasks{reason=\"no_node\"} 0",
        "quorate_scheduler_decisions_total{result=\"placed\"} 2",
        "quorate_scheduler_decisions_total{result=\"unplaceable\"} 2",
        "quorate_scheduler_placement_duration_seconds_count 2",
        "quorate_scheduler_queue_depth 0",
        "quorate_raft_proposals_pending 0",
    ] {
        shows(line).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_exports_cluster_metrics() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    for (at, leads) in [(leader, true), (follower, false), (leader, true)] {
        let (_, text) = ask_at(&cluster, at, "GET", "/metrics", "").await;
        for name in ["jobs", "tasks", "nodes", "scheduler_pending_tasks", "raft_replication_lag_entries"] {
            assert_eq!(text.contains(&format!("\nquorate_{name}{{")), leads, "{name} of {at}:\n{text}");
        }
        assert!(text.contains("\nquorate_raft_term "), "{text}");
    }
    until("one manager may fail", async || {
        let (_, text) = ask_at(&cluster, leader, "GET", "/metrics", "").await;
        text.contains("\nquorate_raft_failure_tolerance 1\n").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_write_counts_as_a_replay() {
    let cluster = Cluster::start(1).await;
    let write =
        pb::ApplyJobRequest { request_id: "01JDZ0000000000000000000AB".into(), ..apply(service("web", 1)) };
    let first = cluster.jobs(0).apply_job(write.clone()).await.unwrap().into_inner();
    let again = cluster.jobs(0).apply_job(write).await.unwrap().into_inner();
    assert_eq!(first.revision, again.revision);
    let (_, text) = ask(&cluster, "GET", "/metrics", "").await;
    assert!(text.contains("\nquorate_api_idempotent_replays_total 1\n"), "{text}");
}
