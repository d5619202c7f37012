use std::time::Duration;

use prost::Message as _;
use quorate_model::Invalid;
use tonic::{Code, Status};

use super::*;

#[test]
fn a_failure_carries_every_detail_in_both_forms() {
    let error = ApiError::invalid(Reason::EtagMismatch, "the job", Invalid::new("etag", "is old").into())
        .with("job", "default/web")
        .after(Duration::from_millis(100));
    let status = Status::from(error);
    let failure = Failure::of(&status);
    assert_eq!((failure.http, failure.retry_after), (409, Some(1)));
    assert_eq!(failure.body["code"], "aborted");
    assert_eq!(failure.body["message"], "the job is not valid: etag: is old");
    let details = failure.body["details"].as_array().unwrap();
    let of = |name: &str| details.iter().find(|d| d["type"] == name).unwrap();
    assert_eq!(of("google.rpc.ErrorInfo")["debug"]["reason"], "ETAG_MISMATCH");
    assert_eq!(of("google.rpc.ErrorInfo")["debug"]["metadata"]["job"], "default/web");
    assert_eq!(of("google.rpc.BadRequest")["debug"]["fieldViolations"][0]["field"], "etag");
    assert_eq!(of("google.rpc.RetryInfo")["debug"]["retryDelay"], "0.100s");
    let value = of("google.rpc.ErrorInfo")["value"].as_str().unwrap();
    let bytes = base64::Engine::decode(&base64::prelude::BASE64_STANDARD_NO_PAD, value).unwrap();
    assert_eq!(tonic_types::pb::ErrorInfo::decode(bytes.as_slice()).unwrap().reason, "ETAG_MISMATCH");
}

#[test]
fn a_foreign_status_has_its_code_and_words_alone() {
    let failure = Failure::of(&Status::new(Code::Unavailable, "nobody is at home"));
    assert_eq!((failure.http, failure.retry_after), (503, None));
    assert_eq!(failure.body, serde_json::json!({"code": "unavailable", "message": "nobody is at home"}));
}

#[test]
fn every_code_has_a_word_of_its_own_and_an_error_of_http() {
    let mut words: Vec<&str> = (1..17).map(|code| code_word(Code::from(code))).collect();
    words.sort_unstable();
    words.dedup();
    assert_eq!(words.len(), 16);
    assert!((0..17).all(|code| (400..600).contains(&http_status(Code::from(code)))));
}
