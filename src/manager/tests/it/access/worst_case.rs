//! Sends every RPC the bodies that cost most to decode, as every kind of caller, and watches the process's memory.

use std::{collections::BTreeMap, fs};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use quorate_methods::{METHODS, Method};
use quorate_wire::{
    footprint::{self, MAX_REQUEST_BYTES},
    status::Reason,
};
use serde_json::json;
use tower::ServiceExt as _;

use super::harness::{Api, descriptors};
use crate::ca::cluster::SecureCluster;

const MAX_MESSAGE: usize = 4 << 20;
/// What a request may add to the peak. A handler has a few copies of what it decodes, and the client shares the process.
const MAX_GROWTH: usize = 192 << 20;
/// The same for a caller without credentials, nearly all of which is the client's.
const MAX_ANONYMOUS_GROWTH: usize = 24 << 20;
const MAX_DEPTH: usize = 4;

type Messages<'a> = BTreeMap<String, &'a DescriptorProto>;
/// The fields that lead from a request to one of its lists or maps.
type Path<'a> = Vec<&'a FieldDescriptorProto>;

fn messages(set: &FileDescriptorSet) -> Messages<'_> {
    let mut all = Messages::new();
    for file in &set.file {
        for message in &file.message_type {
            let name = format!(".{}.{}", file.package(), message.name());
            all.extend(
                message.nested_type.iter().map(|nested| (format!("{name}.{}", nested.name()), nested)),
            );
            all.insert(name, message);
        }
    }
    all
}

fn collections<'a>(all: &Messages<'a>, message: &'a DescriptorProto, depth: usize) -> Vec<Path<'a>> {
    let mut paths = Vec::new();
    for field in message.field.iter().filter(|field| matches!(field.r#type(), Type::Message | Type::String)) {
        if field.label() == Label::Repeated {
            paths.push(vec![field]);
        }
        if let Some(inner) = all.get(field.type_name()).filter(|_| depth < MAX_DEPTH) {
            paths.extend(
                collections(all, inner, depth + 1).into_iter().map(|rest| [vec![field], rest].concat()),
            );
        }
    }
    paths
}

fn delimited(number: i32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_key(number as u32, WireType::LengthDelimited, &mut bytes);
    encode_varint(content.len() as u64, &mut bytes);
    bytes.extend(content);
    bytes
}

fn is_map(all: &Messages<'_>, field: &FieldDescriptorProto) -> bool {
    all.get(field.type_name())
        .and_then(|entry| entry.options.as_ref())
        .is_some_and(|options| options.map_entry())
}

/// A request with `count` entries at `path`. Map keys differ, so that every entry is kept.
fn flood(all: &Messages<'_>, path: &Path<'_>, count: usize) -> Vec<u8> {
    let (last, parents) = path.split_last().unwrap();
    let entries = if is_map(all, last) {
        let entry = |key| delimited(last.number(), &delimited(1, format!("{key:x}").as_bytes()));
        (0..count).map(entry).collect::<Vec<_>>().concat()
    } else {
        delimited(last.number(), &[]).repeat(count)
    };
    parents.iter().rev().fold(entries, |inner, field| delimited(field.number(), &inner))
}

/// The same in JSON, if the path has only lists.
fn json_flood(all: &Messages<'_>, path: &Path<'_>, count: usize) -> Option<String> {
    let (last, parents) = path.split_last()?;
    let is_plain =
        |field: &&FieldDescriptorProto| !is_map(all, field) && !field.type_name().starts_with(".google");
    path.iter().all(is_plain).then_some(())?;
    let entry = if last.r#type() == Type::Message { "{}" } else { "\"\"" };
    let list = format!("{{\"{}\":[{}]}}", last.name(), format!("{entry},").repeat(count - 1) + entry);
    Some(parents.iter().rev().fold(list, |inner, field| match field.label() {
        Label::Repeated => format!("{{\"{}\":[{inner}]}}", field.name()),
        _ => format!("{{\"{}\":{inner}}}", field.name()),
    }))
}

/// The worst bodies of one method.
#[derive(Default)]
struct Bodies {
    /// The decoder accepts these.
    largest: Vec<Bytes>,
    /// These would take more memory than a request may.
    too_many: Option<Bytes>,
    too_many_json: Option<String>,
}

fn bodies(all: &Messages<'_>, method: &str) -> Bodies {
    let request = all[&format!(".quorate.api.v1.{}Request", method.rsplit('/').next().unwrap())];
    let shape = footprint::method(method).unwrap().request();
    let text = request.field.iter().find(|field| matches!(field.r#type(), Type::String | Type::Bytes));
    let text = text.map_or(2000, FieldDescriptorProto::number);
    let mut bodies =
        Bodies { largest: vec![delimited(text, &[b'a'; MAX_MESSAGE - 16]).into()], ..Default::default() };
    let cost = |path: &Path<'_>| {
        shape.of_protobuf(&flood(all, path, 2000)) - shape.of_protobuf(&flood(all, path, 1000))
    };
    let costliest =
        collections(all, request, 1).into_iter().max_by_key(|path| cost(path) / flood(all, path, 100).len());
    if let Some(path) = costliest {
        let fitting = MAX_REQUEST_BYTES / cost(&path) * 1000;
        let within_size = |body: &Vec<u8>| body.len() <= MAX_MESSAGE;
        bodies.largest.extend(Some(flood(all, &path, fitting * 9 / 10)).filter(within_size).map(Bytes::from));
        bodies.too_many = Some(flood(all, &path, fitting * 6 / 5).into());
        bodies.too_many_json =
            json_flood(all, &path, fitting * 6 / 5).filter(|text| text.len() <= MAX_MESSAGE);
    }
    bodies
}

fn kilobytes(key: &str) -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    line.trim().trim_end_matches("kB").trim().parse().unwrap()
}

/// The response to a JSON request.
async fn post(api: &Api, method: &Method, text: String) -> String {
    let (media, body) = if method.is_streaming() {
        ("application/connect+json", [&[0], &(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat())
    } else {
        ("application/json", text.into_bytes())
    };
    let mut request = axum::http::Request::post(method.path).header("content-type", media);
    for (name, value) in &api.headers {
        request = request.header(*name, value);
    }
    let body = tonic::body::Body::new(axum::body::Body::from(body));
    let response = api.channel.clone().oneshot(request.body(body).unwrap()).await.unwrap();
    String::from_utf8_lossy(&response.into_body().collect().await.unwrap().to_bytes()).into_owned()
}

async fn send_all(policy: Option<&str>) {
    let cluster = SecureCluster::start(1).await;
    let api = match policy {
        Some(policy) => Api::user(&cluster, 0, "caller", &[policy]).await,
        None => Api { channel: cluster.api(0, &cluster.anonymous()), headers: Vec::new() },
    };
    let (refused, explained, max_growth) = match policy {
        Some(_) => (Reason::ArgumentInvalid, "MiB of memory", MAX_GROWTH),
        None => (Reason::Unauthenticated, "requires an access token", MAX_ANONYMOUS_GROWTH),
    };
    let set = descriptors();
    let all = messages(&set);
    let mut floods = 0;
    for described in METHODS {
        let method = described.path;
        let Bodies { largest, too_many, too_many_json } = bodies(&all, method);
        // Resets the peak to the present size.
        fs::write("/proc/self/clear_refs", "5").unwrap();
        let before = kilobytes("VmHWM:");
        for body in largest {
            let reason = api.open(method, body).await.err().map(|error| error.reason);
            assert!(!matches!(reason, Some(Reason::Internal | Reason::Unreachable)), "{method}: {reason:?}");
            assert!(policy.is_some() || reason == Some(refused), "{method}: {reason:?}");
        }
        if let Some(body) = too_many {
            assert_eq!(api.open(method, body).await.unwrap_err().reason, refused, "{method}");
            floods += 1;
        }
        if let Some(text) = too_many_json {
            let response = post(&api, described, text).await;
            assert!(response.contains(explained), "{method}: {response}");
        }
        // The kernel's figure is approximate, and can fall a little.
        let growth = kilobytes("VmHWM:").saturating_sub(before) << 10;
        assert!(growth <= max_growth, "{method} took {} MiB", growth >> 20);
    }
    assert!(floods >= 24, "only {floods} methods have a list or a map");
    Api::admin(&cluster, 0).ok("ListJobs", json!({})).await;
}

macro_rules! callers {
    ($($test:ident: $policy:expr,)+) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $test() {
            Box::pin(send_all($policy)).await;
        }
    )+};
}

callers! {
    memory_stays_bounded_without_credentials: None,
    memory_stays_bounded_for_a_reader: Some("reader"),
    memory_stays_bounded_for_a_submitter: Some("submitter"),
    memory_stays_bounded_for_an_operator: Some("operator"),
    memory_stays_bounded_for_an_admin: Some("admin"),
}

/// The largest stack, with jobs as Compose makes them.
#[test]
fn the_limit_leaves_room_for_a_stack_of_a_thousand_jobs() {
    let mut job = super::harness::spec("shop", "web");
    job["labels"] = json!({"quorate.service": "web"});
    job["ports"] = json!({"http": {"container": 80}});
    job["volumes"] = json!({"data": {"named": {"source": "shop_data"}}});
    job["containers"]["app"]["env"] = json!({"A": "b", "C": "d"});
    job["containers"]["app"]["options"] =
        json!({"containerLabels": {"a": "b"}, "configs": [{"name": "site"}]});
    let request = json!({"spec": {"name": "shop", "jobs": vec![job; 1000]}}).to_string();
    let method = quorate_methods::method("/quorate.api.v1.StackService/ApplyStack").unwrap();
    let encoded = method.request(request.as_bytes()).unwrap();
    let bytes = footprint::method(method.path).unwrap().request().of_protobuf(&encoded);
    assert!(bytes <= MAX_REQUEST_BYTES, "{bytes}");
}
