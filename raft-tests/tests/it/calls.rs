//! Counts the calls that a member gets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tonic::body::Body;
use tonic::codegen::http::Request;

#[derive(Clone, Default)]
pub(crate) struct Calls {
    counts: Arc<Mutex<BTreeMap<String, usize>>>,
}

impl Calls {
    pub(crate) fn record(&self, call: Request<Body>) -> Request<Body> {
        let method = call.uri().path().rsplit('/').next().unwrap().to_owned();
        *self.counts.lock().unwrap().entry(method).or_default() += 1;
        call
    }

    pub(crate) fn of(&self, method: &str) -> usize {
        self.counts.lock().unwrap().get(method).copied().unwrap_or(0)
    }
}
