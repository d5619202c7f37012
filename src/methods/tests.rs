use prost_types::FileDescriptorSet;
use quorate_wire::{PUBLIC_DESCRIPTORS, api};

use super::*;

#[test]
fn every_call_of_the_public_services_is_in_the_table() {
    let set = FileDescriptorSet::decode(PUBLIC_DESCRIPTORS).unwrap();
    let mut described = Vec::new();
    for file in &set.file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                described.push((path, method.client_streaming(), method.server_streaming()));
            }
        }
    }
    described.sort();
    let table: Vec<_> =
        METHODS.iter().map(|m| (m.path.to_owned(), m.client_streams, m.server_streams)).collect();
    assert!(table.len() >= 11);
    assert_eq!(table, described);
    for known in METHODS {
        assert_eq!(method(known.path).unwrap().path, known.path);
        if !known.client_streams {
            assert!(known.request(b"{}").unwrap().is_empty(), "{}", known.path);
        }
        assert_eq!(known.response(b"").unwrap(), b"{}", "{}", known.path);
    }
    assert!(method("/quorate.api.v1.JobService/Nothing").is_none());
}

#[test]
fn a_request_is_the_same_message_in_both_encodings() {
    let call = method("/quorate.api.v1.JobService/ScaleJob").unwrap();
    // Both spellings of a name are JSON of proto3.
    for text in [
        r#"{"name":"web","replicas":3,"requestId":"r"}"#,
        r#"{"name":"web","replicas":"3","request_id":"r"}"#,
    ] {
        let sent = api::ScaleJobRequest::decode(call.request(text.as_bytes()).unwrap()).unwrap();
        assert_eq!((sent.name.as_str(), sent.replicas, sent.request_id.as_str()), ("web", 3, "r"), "{text}");
    }
}

#[test]
fn a_mask_is_one_string() {
    let call = method("/quorate.api.v1.JobService/ApplyJob").unwrap();
    for (text, paths) in [
        (r#""priority,labels.team""#, vec!["priority", "labels.team"]),
        (r#""""#, vec![]),
        (r#"{"paths":["priority"]}"#, vec!["priority"]),
    ] {
        let json = format!(r#"{{"updateMask":{text}}}"#);
        let sent = api::ApplyJobRequest::decode(call.request(json.as_bytes()).unwrap()).unwrap();
        assert_eq!(sent.update_mask.unwrap().paths, paths);
    }
    let mask = quorate_wire::mask::FieldMask { paths: vec!["priority".into(), "labels.team".into()] };
    assert_eq!(serde_json::to_string(&mask).unwrap(), r#""priority,labels.team""#);
}

#[test]
fn bad_json_says_what_and_where() {
    let call = method("/quorate.api.v1.JobService/ApplyJob").unwrap();
    let table: [(&str, Reason, &str, &str); 12] = [
        (r#"{"spce":{}}"#, Reason::UnknownField, "spce", "unknown field `spce`"),
        (r#"{"spec":{"nmae":"web"}}"#, Reason::UnknownField, "spec.nmae", "unknown field `nmae`"),
        (
            r#"{"spec":{"containers":{"a":{},"b":{"comand":[]}}}}"#,
            Reason::UnknownField,
            "spec.containers.b.comand",
            "at spec.containers.b.comand",
        ),
        (
            r#"{"spec":{"name":7}}"#,
            Reason::ArgumentInvalid,
            "spec.name",
            "invalid type: integer `7`, expected a string",
        ),
        (r#"{"updateMask":7}"#, Reason::ArgumentInvalid, "updateMask", "comma-separated paths"),
        (r#"{"spec":{"priority":-1}}"#, Reason::ArgumentInvalid, "spec.priority", "line 1 column"),
        (
            r#"{"spec":{"service":{"replicas":99999999999}}}"#,
            Reason::ArgumentInvalid,
            "spec.service.replicas",
            "expected a number within the field's range at line 1",
        ),
        (r#"{"etag":"a","etag":"b"}"#, Reason::ArgumentInvalid, "", "etag is set twice"),
        (
            r#"{"spec":{"service":{},"batch":{}}}"#,
            Reason::ArgumentInvalid,
            "spec",
            "or together with a mutually exclusive field",
        ),
        (r#"{"etag":"a"} x"#, Reason::ArgumentInvalid, "", "trailing characters"),
        (r#"{"etag""#, Reason::ArgumentInvalid, "", "EOF"),
        ("[]", Reason::ArgumentInvalid, "", "invalid"),
    ];
    for (text, reason, field, says) in table {
        let error = call.request(text.as_bytes()).unwrap_err();
        assert_eq!(error.reason, reason, "{text}: {error}");
        assert!(error.message.contains(says), "{text}: {error}");
        assert_eq!(error.violations.0.first().unwrap().path, field, "{text}");
    }
    assert!(call.request(b" \n").unwrap_err().message.contains("empty"));
    let deep = format!(r#"{{"spec":{}"#, "[".repeat(100_000));
    assert_eq!(call.request(deep.as_bytes()).unwrap_err().reason, Reason::ArgumentInvalid);
    let garbage = call.response(b"\xff").unwrap_err();
    assert_eq!(garbage.reason, Reason::Internal);
}

/// The published service config sets no deadline on streams. It retries only reads, because a gRPC library cannot tell
/// whether a write has a request ID.
#[test]
fn the_published_service_config_covers_every_call() {
    let text = include_str!("../../config/clients/service_config.json");
    let config: serde_json::Value = serde_json::from_str(text).unwrap();
    for call in METHODS {
        let service = call.service();
        let name = call.path.rsplit('/').next().unwrap();
        let find = |wanted: serde_json::Value| {
            let parts = config["methodConfig"].as_array().unwrap();
            parts.iter().find(|part| part["name"].as_array().unwrap().contains(&wanted))
        };
        let own = find(serde_json::json!({"service": service, "method": name}));
        let part = own
            .or_else(|| find(serde_json::json!({"service": service})))
            .unwrap_or_else(|| panic!("{}", call.path));
        let retried = part["retryPolicy"]["retryableStatusCodes"] == serde_json::json!(["UNAVAILABLE"]);
        let stream = call.client_streams || call.server_streams;
        let verbs = ["Get", "List", "Plan", "Check", "Diff", "Explain", "Export", "Parse", "WhoAmI"];
        let is_read = verbs.iter().any(|verb| name.starts_with(verb));
        assert_eq!((retried, part["timeout"].is_string()), (is_read && !stream, !stream), "{}", call.path);
    }
    assert!(services().count() >= 4 && services().is_sorted());
}

/// A gRPC library rejects the whole service config if it names a method twice.
#[test]
fn the_published_service_config_names_nothing_twice() {
    let text = include_str!("../../config/clients/service_config.json");
    let config: serde_json::Value = serde_json::from_str(text).unwrap();
    let parts = config["methodConfig"].as_array().unwrap();
    let mut seen = std::collections::BTreeSet::new();
    for name in parts.iter().flat_map(|part| part["name"].as_array().unwrap()) {
        let is_new = seen.insert((name["service"].as_str(), name["method"].as_str()));
        assert!(is_new, "{name}");
    }
}
