//! Connections over the simulated network (`--cfg quorate_sim`, see raft-tests).

use std::io;

use hyper_util::rt::TokioIo;
use tonic::transport::Uri;
use tower::Service;
use turmoil::net::TcpStream;

/// Dials the hosts of the simulation.
pub(crate) fn connector()
-> impl Service<Uri, Response = TokioIo<TcpStream>, Error = io::Error, Future: Send> + Clone + Send + 'static
{
    tower::service_fn(|uri: Uri| async move {
        let host = uri.host().unwrap_or_default().to_owned();
        let port = uri.port_u16().unwrap_or_default();
        TcpStream::connect((host, port)).await.map(TokioIo::new)
    })
}
