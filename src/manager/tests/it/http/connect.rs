//! What Connect clients send by default: protobuf and gzip, over Connect, gRPC or gRPC-Web.

use std::io::Write as _;

use flate2::{Compression, write::GzEncoder};
use prost::Message;
use quorate_methods::METHODS;
use quorate_wire::agent::{relay_request, relay_response};

use super::*;
use crate::relays::Stage;

const WATCH: &str = "/quorate.api.v1.WatchService/Watch";
const EXEC: &str = "/quorate.api.v1.TaskService/Exec";
const UNARY: [(&str, &str); 2] = [("content-type", "application/proto"), ("content-encoding", "gzip")];
const STREAM: [(&str, &str); 2] =
    [("content-type", "application/connect+proto"), ("connect-content-encoding", "gzip")];

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn envelope(flags: u8, data: &[u8]) -> Vec<u8> {
    [&[flags], u32::try_from(data.len()).unwrap().to_be_bytes().as_slice(), data].concat()
}

fn compressed(message: &impl Message) -> Vec<u8> {
    envelope(1, &gzip(&message.encode_to_vec()))
}

/// The messages of a Connect stream, and its end-of-stream JSON.
fn stream<M: Message + Default>(response: &HttpResponse) -> (Vec<M>, Value) {
    assert_eq!((response.status, response.header("content-type")), (StatusCode::OK, STREAM[0].1));
    let mut frames = frames(&response.body);
    let (flags, end) = frames.pop().unwrap();
    assert_eq!(flags, 2);
    let messages = frames.iter().map(|(_, data)| M::decode(data.as_slice()).unwrap());
    (messages.collect(), serde_json::from_slice(&end).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unary_calls_accept_protobuf_and_gzip() {
    let cluster = Cluster::start(1).await;
    let to = cluster.members[0].addresses.api;
    for (version, replicas) in [(Version::HTTP_11, 1), (Version::HTTP_2, 2)] {
        let http = Http::over(version);
        let body = gzip(&apply(service("web", replicas)).encode_to_vec());
        let written = http.send(request(to, APPLY, &UNARY, body.into())).await;
        assert_eq!((written.status, written.header("content-type")), (StatusCode::OK, "application/proto"));
        assert_eq!(pb::ApplyJobResponse::decode(written.body).unwrap().job.unwrap().version, replicas);

        let headers = [("content-type", "application/json; charset=utf-8"), ("content-encoding", "GZIP")];
        let read = http.send(request(to, GET, &headers, gzip(br#"{"name":"web"}"#).into())).await;
        assert_eq!(read.json()["job"]["spec"]["service"]["replicas"], replicas);

        for empty in [Vec::new(), gzip(b"")] {
            let list =
                http.send(request(to, "/quorate.api.v1.JobService/ListJobs", &UNARY, empty.into())).await;
            assert_eq!(pb::ListJobsResponse::decode(list.body).unwrap().jobs.len(), 1);
        }
        let get = pb::GetJobRequest { name: "gone".to_owned(), ..Default::default() };
        let missing = http.post(to, GET, "application/proto", get.encode_to_vec()).await;
        assert_eq!((missing.status.as_u16(), missing.header("content-type")), (404, "application/json"));
        assert_eq!(missing.reason(), "JOB_NOT_FOUND");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_streams_accept_plain_and_compressed_envelopes() {
    let cluster = Cluster::start(1).await;
    let to = cluster.members[0].addresses.api;
    let http = Http::over(Version::HTTP_11);
    for body in [envelope(0, b""), envelope(1, b""), envelope(1, &gzip(b""))] {
        let path = "/quorate.api.v1.SnapshotService/SaveSnapshot";
        let response = http.send(request(to, path, &STREAM, body.into())).await;
        let (messages, end) = stream::<pb::SaveSnapshotResponse>(&response);
        assert_eq!(messages[0].meta.as_ref().unwrap().manager, "m1");
        assert!(!messages[1].data.is_empty());
        assert_eq!(end, json!({}));
    }
    // The timeout applies both to an open stream and to one that is waiting for its start revision.
    for start_revision in [0, 1 << 40] {
        let body = compressed(&pb::WatchRequest { start_revision, ..Default::default() });
        let headers = [STREAM[0], STREAM[1], ("connect-timeout-ms", "50")];
        let response = http.send(request(to, WATCH, &headers, body.into())).await;
        assert_eq!(stream::<pb::WatchResponse>(&response).1["error"]["code"], "deadline_exceeded");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exec_streams_in_both_directions() {
    use pb::{exec_request::Body as Input, exec_response::Body as Output};
    let mut stage = Stage::set(1, 1).await;
    let to = stage.cluster.members[0].addresses.api;
    let task = format!("t{}", stage.tasks[0]);
    let command = vec!["cat".to_owned()];
    let start = pb::ExecStart { task, command, stdin: true, ..Default::default() };
    let input = [Input::Start(start), Input::Stdin("in".into())];
    let body = input.map(|body| compressed(&pb::ExecRequest { body: Some(body) })).concat();
    for http in [Version::HTTP_11, Version::HTTP_2].map(Http::over) {
        let agent = async {
            let mut relay = stage.relay().await;
            assert_eq!(relay.heard().await, Some(relay_response::Body::Stdin("in".into())));
            relay.say(relay_request::Body::Stdout("out".into())).await;
            relay.say(relay_request::Body::ExitCode(3)).await;
            relay
        };
        let (response, _relay) =
            tokio::join!(http.send(request(to, EXEC, &STREAM, body.clone().into())), agent);
        let (messages, end) = stream::<pb::ExecResponse>(&response);
        let output: Vec<_> = messages.into_iter().filter_map(|message| message.body).collect();
        assert_eq!((output, end), (vec![Output::Stdout("out".into()), Output::ExitCode(3)], json!({})));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_payloads_get_the_same_code_in_every_protocol() {
    let cluster = Cluster::start(1).await;
    let to = cluster.members[0].addresses.api;
    let http = Http::over(Version::HTTP_2);
    for (encoding, data, status, reason) in [
        ("gzip", b"this is not gzip".to_vec(), 400, Reason::ArgumentInvalid),
        ("gzip", gzip(b"truncated")[..14].to_vec(), 400, Reason::ArgumentInvalid),
        ("gzip", gzip(&[0xff; 9]), 400, Reason::ArgumentInvalid),
        ("gzip", gzip(&vec![0; 5 << 20]), 413, Reason::ArgumentInvalid),
        ("br", vec![1], 415, Reason::Unsupported),
    ] {
        let code = quorate_wire::json::code_word(reason.code());
        let framed = Bytes::from(envelope(1, &data));
        let unary = http.send(request(to, GET, &[UNARY[0], (UNARY[1].0, encoding)], data.into())).await;
        assert_eq!((unary.status.as_u16(), unary.reason().as_str()), (status, reason.as_str()));
        assert_eq!(unary.header("accept-encoding") == "gzip", status == 415);
        for path in [WATCH, EXEC] {
            let response =
                http.send(request(to, path, &[STREAM[0], (STREAM[1].0, encoding)], framed.clone())).await;
            let (_, end) = stream::<()>(&response);
            assert_eq!(end["error"]["code"], code, "{path}: {end}");
        }
        for path in [GET, WATCH] {
            let headers = [("content-type", "application/grpc"), ("grpc-encoding", encoding)];
            let response = http.send(request(to, path, &headers, framed.clone())).await;
            let error = tonic::Status::from_header_map(&response.headers).unwrap();
            assert!(ApiError::is_ours(&error), "{path}: {error:?}");
            assert_eq!(ApiError::from_status(&error).reason, reason, "{path}");
            assert_eq!(response.header("grpc-accept-encoding") == "gzip,identity", status == 415);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_decompresses_grpc_and_grpc_web_requests() {
    let cluster = Cluster::start(1).await;
    let to = cluster.members[0].addresses.api;
    let http = Http::over(Version::HTTP_2);
    for path in METHODS.iter().map(|method| method.path).chain(["/grpc.health.v1.Health/Check"]) {
        for content_type in ["application/grpc", "application/grpc-web+proto"] {
            // Only a service that decompressed this can report the invalid tag, and no method takes effect.
            let headers = [("content-type", content_type), ("grpc-encoding", "gzip")];
            let response = http.send(request(to, path, &headers, envelope(1, &gzip(&[0])).into())).await;
            let error = tonic::Status::from_header_map(&response.headers).unwrap();
            assert!(error.message().contains("invalid tag"), "{path} as {content_type}: {error:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cross_origin_browser_requests_are_refused() {
    let cluster = Cluster::start(1).await;
    let to = cluster.members[0].addresses.api;
    let http = Http::over(Version::HTTP_11);
    for path in [APPLY, WATCH, EXEC] {
        // Browsers send these content types without a preflight.
        for simple in
            ["", "text/plain; application/proto", "application/x-www-form-urlencoded", "multipart/form-data"]
        {
            let response = http.post(to, path, simple, apply(service("web", 1)).encode_to_vec()).await;
            assert_eq!(response.status, StatusCode::UNSUPPORTED_MEDIA_TYPE, "{path} as {simple}");
        }
        let headers = [("origin", "http://other.example"), ("access-control-request-method", "POST")];
        let mut preflight = request(to, path, &headers, Bytes::new());
        *preflight.method_mut() = Method::OPTIONS;
        let response = http.send(preflight).await;
        assert_eq!((response.status.as_u16(), response.header("access-control-allow-origin")), (405, ""));
    }
}
