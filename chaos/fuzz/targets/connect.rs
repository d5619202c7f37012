//! Connect requests. The input is the name of a method, a line feed, and the body.
//!
//! The body is read as a bare message, as gzip, as one envelope and as a stream of envelopes.

#![no_main]

use bytes::Bytes;
use futures::FutureExt as _;
use http_body_util::Full;
use libfuzzer_sys::fuzz_target;
use prost::Message as _;
use quorate_fuzz::{check_job, within_memory};
use quorate_methods::{METHODS, Method};
use quorate_wire::Reason;
use quorate_wire::api::{ApplyJobRequest, accept_spec};
use quorate_wire::connect::{envelope, gunzip, single_message};
use quorate_wire::json::{Encoded, Failure};
use tonic::codec::CompressionEncoding;
use tonic::{Status, Streaming};

/// Far below a manager's limit, so that short inputs reach it.
const MAX_MESSAGE_BYTES: usize = 32 << 10;
/// The message in a buffer that doubles, and the decompressor's state.
const MAX_FRAMING_MEMORY: usize = 16 * MAX_MESSAGE_BYTES;
/// Three bytes of JSON can stand for a structure of a kilobyte.
const MAX_DECODING_MEMORY: usize = 1024 * MAX_MESSAGE_BYTES;

fuzz_target!(|data: &[u8]| {
    let Some(end) = data.iter().position(|byte| *byte == b'\n') else { return };
    let method = method(&data[..end]);
    let body = Bytes::copy_from_slice(&data[end + 1..]);
    check_message(method, &body);
    assert_eq!(single_message(&envelope(0, &body), false, 0).as_ref(), Ok(&body));
    if let Ok(message) = within_memory(MAX_FRAMING_MEMORY, || gunzip(&body, MAX_MESSAGE_BYTES)) {
        check_message(method, &message);
    }
    let streamed = stream(&body);
    streamed.iter().for_each(|message| check_message(method, message));
    if let Ok(message) = single_message(&body, false, MAX_MESSAGE_BYTES) {
        assert_eq!(envelope(0, &message), body);
        assert_eq!(streamed, [message], "the two readers of envelopes disagree");
    } else if let Ok(message) =
        within_memory(MAX_FRAMING_MEMORY, || single_message(&body, true, MAX_MESSAGE_BYTES))
    {
        check_message(method, &message);
    }
});

/// Any other name selects a method by its hash, so that mutations reach all of them.
fn method(name: &[u8]) -> &'static Method {
    let named = METHODS.iter().find(|method| method.path.rsplit('/').next().map(str::as_bytes) == Some(name));
    named.unwrap_or(&METHODS[crc32fast::hash(name) as usize % METHODS.len()])
}

/// The messages before the first error, read as a manager reads a client's stream.
fn stream(body: &Bytes) -> Vec<Bytes> {
    let gzip = Some(CompressionEncoding::Gzip);
    let mut stream = Streaming::new_request(Encoded, Full::new(body.clone()), gzip, Some(MAX_MESSAGE_BYTES));
    let next = || {
        let polled = within_memory(MAX_FRAMING_MEMORY, || stream.message().now_or_never());
        polled.expect("the reader waits although the body has ended").ok().flatten()
    };
    std::iter::from_fn(next).collect()
}

/// Reads a message with both codecs.
fn check_message(method: &Method, message: &[u8]) {
    assert!(message.len() <= MAX_MESSAGE_BYTES, "a message of {} bytes is accepted", message.len());
    let has_job = method.path.ends_with("/ApplyJob");
    match within_memory(MAX_DECODING_MEMORY, || method.request(message)) {
        Ok(protobuf) if has_job => check_request(ApplyJobRequest::decode(protobuf).unwrap()),
        Ok(_) => {}
        Err(error) => {
            assert!(matches!(error.reason, Reason::ArgumentInvalid | Reason::UnknownField), "{error:?}");
            assert_eq!(Failure::of(&Status::from(error)).http, 400);
        }
    }
    if has_job && let Ok(request) = within_memory(MAX_DECODING_MEMORY, || ApplyJobRequest::decode(message)) {
        check_request(request);
    }
}

fn check_request(request: ApplyJobRequest) {
    if let Ok(spec) = accept_spec(request.spec) {
        check_job(&spec);
    }
}
