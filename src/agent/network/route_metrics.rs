//! Exports the gateway's totals, which arrive with the data plane's status.

use std::time::Duration;

use quorate_network::Status;
use quorate_telemetry::route_metrics::{self, RouteTotals};
use tokio::sync::watch;

pub(super) async fn follow(mut status: watch::Receiver<Status>) {
    let mut exported = Vec::new();
    while let Ok(routes) = status.wait_for(|now| now.routes != exported).await.map(|now| now.routes.clone()) {
        let totals = routes.iter().map(|route| RouteTotals {
            namespace: route.namespace.clone(),
            job: route.job.clone(),
            host: route.host.clone(),
            path: route.path.clone(),
            responses: route.responses,
            within_millis: route.within_millis.clone(),
            total: Duration::from_micros(route.total_micros),
        });
        route_metrics::set(totals.collect());
        exported = routes;
    }
}
