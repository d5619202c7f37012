//! Counts the calls that a member gets, and lets it play an older release that lacks a method.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tonic::body::Body;
use tonic::codegen::http::Request;

#[derive(Clone, Default)]
pub(crate) struct Calls {
    counts: Arc<Mutex<BTreeMap<String, usize>>>,
    pub(crate) lacks: Option<&'static str>,
}

impl Calls {
    pub(crate) fn record(&self, mut call: Request<Body>) -> Request<Body> {
        let method = call.uri().path().rsplit('/').next().unwrap().to_owned();
        if self.lacks == Some(&method) {
            *call.uri_mut() = format!("{}Unknown", call.uri()).parse().unwrap();
        }
        *self.counts.lock().unwrap().entry(method).or_default() += 1;
        call
    }

    pub(crate) fn of(&self, method: &str) -> usize {
        self.counts.lock().unwrap().get(method).copied().unwrap_or(0)
    }
}
