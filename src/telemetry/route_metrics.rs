//! The series that are labelled by gateway route.
//!
//! The gateway counts in another process, and a recorder cannot be given the buckets of a histogram, so these are written here.

use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;

use crate::metrics::{GATEWAY_REQUESTS, GATEWAY_RESPONSE_TIME, Metric};

static ROUTES: Mutex<Vec<RouteTotals>> = Mutex::new(Vec::new());

/// The requests of one route on this node. The syntax of its names needs no escaping in a label.
#[derive(Clone, Debug)]
pub struct RouteTotals {
    /// The job's namespace.
    pub namespace: String,
    /// The job.
    pub job: String,
    /// The route's host.
    pub host: String,
    /// The route's path.
    pub path: String,
    /// The responses with a status of 1xx to 5xx.
    pub responses: [u64; 5],
    /// For ascending numbers of milliseconds, how many responses began within that time.
    pub within_millis: Vec<(u32, u64)>,
    /// The sum of the times until a response began.
    pub total: Duration,
}

/// Replaces all series.
pub fn set(routes: Vec<RouteTotals>) {
    *lock(&ROUTES) = routes;
}

/// The series in Prometheus' text format.
pub(crate) fn render() -> String {
    let routes = lock(&ROUTES);
    if routes.is_empty() {
        return String::new();
    }
    let mut counts = heading(&GATEWAY_REQUESTS, "counter");
    let mut times = heading(&GATEWAY_RESPONSE_TIME, "histogram");
    for RouteTotals { namespace, job, host, path, responses, within_millis, total } in routes.iter() {
        let labels = format!(r#"namespace="{namespace}",job_name="{job}",host="{host}",path="{path}""#);
        for (class, count) in (1..).zip(responses) {
            counts += &format!("{}{{{labels},code=\"{class}xx\"}} {count}\n", GATEWAY_REQUESTS.name);
        }
        let name = GATEWAY_RESPONSE_TIME.name;
        for (millis, count) in within_millis {
            times += &format!("{name}_bucket{{{labels},le=\"{}\"}} {count}\n", f64::from(*millis) / 1e3);
        }
        let all: u64 = responses.iter().sum();
        times += &format!("{name}_bucket{{{labels},le=\"+Inf\"}} {all}\n");
        times += &format!("{name}_sum{{{labels}}} {}\n", total.as_secs_f64());
        times += &format!("{name}_count{{{labels}}} {all}\n");
    }
    format!("{counts}\n{times}\n")
}

fn heading(Metric { name, help, .. }: &Metric, kind: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
}
