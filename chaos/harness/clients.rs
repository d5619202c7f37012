//! Clients of a single server or program: a manager, the CLI, etcd and the Docker engine.

pub mod api;
pub(crate) mod cli;
pub mod credentials;
pub mod docker;
pub mod etcd;
pub mod http;
pub mod metrics;

use std::time::Duration;

use tonic::Request;

fn with_deadline<T>(message: T, deadline: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(deadline);
    request
}
