//! The engine's API, with a mock for what a real engine cannot be made to do on demand.

use axum::extract::Request;
use axum::http::StatusCode;
use quorate_agent::config::DockerConfig;
use quorate_base::Clock;
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::streams::{LogItem, LogRead};
use quorate_runtime::{Cause, Observed, Runtime as _};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::support::{soon, unit};

/// An engine that has recorded a container's exit before its OOM event. It accepts only its own API version.
async fn respond(request: Request) -> (StatusCode, String) {
    let query = request.uri().query().unwrap_or_default();
    let body = match request.uri().path() {
        "/version" => json!({"Version": "24.0.0", "ApiVersion": "1.43"}),
        "/v1.43/info" => json!({}),
        "/v1.43/events" if query.contains("since=1767225600.250000000") => json!({"Action": "oom"}),
        path if path.starts_with("/v1.43/containers/") => json!({
            "Id": "c1", "StatusCode": 0, "HostConfig": {"Memory": 1 << 20},
            "State": {"Status": "exited", "ExitCode": 137, "OOMKilled": false, "StartedAt": "2026-01-01T00:00:00.25Z"},
        }),
        _ => return (StatusCode::BAD_REQUEST, json!({"message": request.uri().to_string()}).to_string()),
    };
    (StatusCode::OK, format!("{body}\n"))
}

/// A socket for a mock engine in a directory of its own, and a runtime that calls it.
fn mock_socket() -> (tempfile::TempDir, tokio::net::UnixListener, DockerRuntime) {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    let config = DockerConfig { socket: Some(socket), ..DockerConfig::default() };
    (dir, listener, DockerRuntime::new(config, Clock::system()))
}

#[tokio::test]
async fn requests_name_the_api_version_and_a_late_oom_event_is_found() {
    let (_dir, listener, runtime) = mock_socket();
    let container = unit(1);
    let seen = tokio::select! {
        seen = soon("the exit", runtime.wait(&container)) => seen,
        ended = axum::serve(listener, axum::Router::new().fallback(respond)) => panic!("{ended:?}"),
    };
    assert!(matches!(&seen, Ok(Observed::Exited(exit)) if exit.cause == Cause::OutOfMemory), "{seen:?}");
}

#[tokio::test]
async fn a_damaged_log_is_read_up_to_the_damage() {
    let frame = |kind: u8, text: &str| {
        [&[kind, 0, 0, 0], &u32::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
    };
    let log =
        [frame(1, "2026-01-01T00:00:01.000000000Z intact\n"), frame(3, "Error grabbing logs\n")].concat();
    let headers = [("content-type", "application/vnd.docker.multiplexed-stream")];
    let engine = axum::Router::new()
        .route("/v1.43/containers/{name}/logs", axum::routing::get((headers, log)))
        .fallback(respond);
    let (_dir, listener, runtime) = mock_socket();
    let container = unit(1);
    let everything = LogRead::default();
    let (sink, mut items) = mpsc::channel(4);
    tokio::select! {
        read = soon("the log", runtime.logs(&container, &everything, &sink)) => read.unwrap(),
        ended = axum::serve(listener, engine) => panic!("{ended:?}"),
    }
    assert!(matches!(items.try_recv(), Ok(LogItem::Line(line)) if line.data == "intact"));
    assert!(matches!(items.try_recv(), Ok(LogItem::Notice(text)) if text.contains("malformed")));
}

#[tokio::test]
async fn an_engine_that_restarted_has_stopped_its_containers_unless_it_restores_them() {
    for (engine_started, live_restore, expected) in [
        ("2026-01-01T02:00:05+01:00", false, Cause::OutsideStop),
        ("2026-01-01T02:00:05+01:00", true, Cause::Itself),
        ("2026-01-01T01:59:00+02:00", false, Cause::Itself),
    ] {
        let restarted_engine = move |request: Request| async move {
            let body = match request.uri().path() {
                "/v1.43/info" => json!({"LiveRestoreEnabled": live_restore}),
                "/v1.43/networks/bridge" => json!({"Created": engine_started}),
                "/v1.43/events" => return (StatusCode::OK, String::new()),
                path if path.starts_with("/v1.43/containers/") => json!({"Id": "c1", "State": {
                    "Status": "exited", "ExitCode": 0,
                    "StartedAt": "2026-01-01T00:00:00Z", "FinishedAt": "2026-01-01T01:00:00Z",
                }}),
                _ => return respond(request).await,
            };
            (StatusCode::OK, body.to_string())
        };
        let (_dir, listener, runtime) = mock_socket();
        let container = unit(1);
        let seen = tokio::select! {
            seen = soon("the exit", runtime.inspect(&container)) => seen,
            ended = axum::serve(listener, axum::Router::new().fallback(restarted_engine)) => panic!("{ended:?}"),
        };
        assert!(
            matches!(&seen, Ok(Observed::Exited(exit)) if exit.cause == expected),
            "{expected:?}: {seen:?}"
        );
    }
}

#[tokio::test]
async fn a_slow_engine_is_reached_with_one_set_of_calls_although_every_probe_gives_up() {
    let (_dir, listener, runtime) = mock_socket();
    let (arrivals, mut arrived) = mpsc::channel(1);
    let respond_when_released = move |request: Request| async move {
        let (release, released) = oneshot::channel::<()>();
        arrivals.send((request.uri().path().to_owned(), release)).await.unwrap();
        released.await.unwrap();
        respond(request).await
    };
    let mut paths = Vec::new();
    let probing = async {
        loop {
            // The probe is cancelled before each call gets its response.
            let (path, release) = tokio::select! {
                version = runtime.probe() => return version,
                call = arrived.recv() => call.unwrap(),
            };
            paths.push(path);
            release.send(()).unwrap();
        }
    };
    let version = tokio::select! {
        version = soon("a connection", probing) => version,
        ended = axum::serve(listener, axum::Router::new().fallback(respond_when_released)) => panic!("{ended:?}"),
    };
    assert_eq!(version.as_deref(), Ok("24.0.0"));
    assert_eq!(paths, ["/version", "/version", "/v1.43/info"]);
}
