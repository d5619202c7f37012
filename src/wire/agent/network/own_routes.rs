//! How the tasks of earlier versions take the requests of a service's routes.

use quorate_model::{Job, JobSpec, Task};
use quorate_proto::common::HttpRoute;
use quorate_state::State;

/// `MapEndpoint.own_routes`, given the routes that the service has now.
pub(super) fn of(state: &State, job: &Job, task: &Task, served: &[HttpRoute]) -> Vec<HttpRoute> {
    if served.is_empty() || job.is_current(task.version) {
        return Vec::new();
    }
    let earlier = state.latest_spec_of(task).map(JobSpec::http_routes).unwrap_or_default();
    let differing = served.iter().filter_map(|route| {
        let own = forwarded_like(route, counterpart(&earlier, route)?);
        (route.retired || own != forwarded_like(route, route)).then_some(own)
    });
    differing.collect()
}

/// The route by which an earlier version got the requests that `route` matches now.
fn counterpart<'a>(earlier: &'a [HttpRoute], route: &HttpRoute) -> Option<&'a HttpRoute> {
    let forwarding = || earlier.iter().filter(|old| old.port != 0);
    let same = forwarding().find(|old| old.selector() == route.selector());
    // A retired route that no task has is not served, so its requests reach the wider one anyway.
    let wider = forwarding().filter(|old| !route.retired && covers(old, route));
    same.or_else(|| wider.max_by_key(|old| old.path.len()))
}

/// Whether `wide` matches every request of `narrow`, and does not strip a prefix of another length.
fn covers(wide: &HttpRoute, narrow: &HttpRoute) -> bool {
    let rest = narrow.path.strip_prefix(wide.path.trim_end_matches('/'));
    let has_prefix = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    wide.host == narrow.host && has_prefix && wide.qualifier().is_empty() && !wide.strip_prefix
}

/// The requests of `route`, with the port, protocol and path changes of `model`.
fn forwarded_like(route: &HttpRoute, model: &HttpRoute) -> HttpRoute {
    HttpRoute {
        host: route.host.clone(),
        path: route.path.clone(),
        exact_path: route.exact_path,
        host_pattern: route.host_pattern.clone(),
        path_pattern: route.path_pattern.clone(),
        port_name: model.port_name.clone(),
        port: model.port,
        h2c: model.h2c,
        backend_tls: model.backend_tls.clone(),
        strip_prefix: model.strip_prefix,
        rules: model.path_rules().cloned().collect(),
        ..HttpRoute::default()
    }
}
