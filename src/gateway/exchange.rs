//! One request, from its arrival to the end of its response: what the metrics and the access log record of it.

use std::{
    cell::RefCell,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use hyper::{Request, StatusCode, Version, header::USER_AGENT};
use quorate_base::{Clock, Mono, Timestamp};

use crate::{
    access_log::Line,
    body::{Phase, Progress, Upload},
    client::Active,
    pool::Lease,
    rewrite,
    table::Entry,
};

/// The status that logs customarily give to a request whose client left before the response.
const CLIENT_LEFT: u16 = 499;

thread_local! {
    /// Formatting a time costs more than the rest of a line, and a busy thread asks for the same one many times.
    static LAST_TIME: RefCell<(Timestamp, String)> = const { RefCell::new((Timestamp::MAX, String::new())) };
}

pub(crate) struct Exchange {
    pub(crate) client: Active,
    started: Mono,
    /// Set from the choice of a route until the response begins.
    entry: Option<Arc<Entry>>,
    status: u16,
    sent_bytes: u64,
    line: Option<Line>,
    is_http1: bool,
    upload: Option<Arc<Progress>>,
}

impl Exchange {
    pub(crate) fn begin(client: Active, request: &Request<Upload>) -> Self {
        let line = client.shared.access_log.is_some().then(|| describe(&client, request));
        let started = Clock::system().monotonic();
        let is_http1 = request.version() != Version::HTTP_2;
        let upload = request.body().progress();
        Self { client, started, entry: None, status: CLIENT_LEFT, sent_bytes: 0, line, is_http1, upload }
    }

    pub(crate) fn upload_phase(&self) -> Phase {
        self.upload.as_ref().map_or(Phase::Complete, |upload| upload.get().0)
    }

    pub(crate) fn routed(&mut self, entry: &Arc<Entry>) {
        if let Some(line) = &mut self.line {
            line.text("namespace", entry.route.namespace.as_bytes());
            line.text("job", entry.route.job.as_bytes());
        }
        self.entry = Some(entry.clone());
    }

    pub(crate) fn authenticated(&mut self, user: &str) {
        if let Some(line) = &mut self.line {
            line.text("user", user.as_bytes());
        }
    }

    pub(crate) fn forwarded(&mut self, lease: &Lease) {
        if let Some(line) = &mut self.line {
            line.text("backend", lease.address().as_bytes());
        }
    }

    pub(crate) fn responded(&mut self, status: StatusCode) {
        self.status = status.as_u16();
        if let Some(entry) = self.entry.take() {
            entry.counters.record(status, Clock::system().monotonic().since(self.started));
        }
    }

    pub(crate) fn sent(&mut self, bytes: usize) {
        self.sent_bytes += bytes as u64;
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.client.expects_line.store(self.is_http1 && self.upload_phase() == Phase::Complete, Relaxed);
        let Some((mut line, log)) = self.line.take().zip(self.client.shared.access_log.as_ref()) else {
            return;
        };
        let took = Clock::system().monotonic().since(self.started);
        line.number("status", self.status.into());
        line.number("bytes", self.sent_bytes);
        line.number("micros", u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        log.append(line);
    }
}

/// The query is left out, since it often holds a token.
fn describe(client: &Active, request: &Request<Upload>) -> Line {
    let mut line = Line::new();
    let now = Clock::system().now();
    LAST_TIME.with_borrow_mut(|(last, text)| {
        if *last != now {
            *last = now;
            *text = now.to_string();
        }
        line.text("time", text.as_bytes());
    });
    line.text("client", rewrite::user_address(client, request.headers()));
    line.text("method", request.method().as_str().as_bytes());
    line.text("host", rewrite::named_authority(request).unwrap_or_default());
    line.text("path", request.uri().path().as_bytes());
    if let Some(agent) = request.headers().get(USER_AGENT) {
        line.text("userAgent", agent.as_bytes());
    }
    line
}
