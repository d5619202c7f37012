//! `quorate ui`: the web UI on a local port, with the command line's credentials.

mod proxy;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use quorate_pki::access_token::AccessToken;
use quorate_pki::{Profile, Security};
use quorate_wire::api::ListManagersRequest;

use self::proxy::Proxy;
use crate::cli::connection;
use crate::cli::context::{Context, stale};
use crate::cli::exit;
use crate::cli::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  # Print a link that is already logged in, and serve it until Ctrl-C
  quorate ui
  # Use a fixed port, for example to forward it over SSH
  quorate ui --port 7400";

/// How often the list of managers is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UiArgs {
    /// Port to listen on at 127.0.0.1 [default: a free one]
    #[arg(long)]
    port: Option<u16>,
}

pub(crate) async fn run(context: &Context, args: UiArgs) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::new(exit::ERROR, error.to_string());
    // Also checks the credentials. The read is stale, because the UI is most needed without a quorum.
    let discover = || context.client.list_managers(ListManagersRequest { read: stale() });
    discover().await?;
    let token = connection::resolve(&context.global)?.1.token.filter(|_| context.security.tls().is_some());
    let key = AccessToken::generate().map_err(|error| failed(&error))?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0)));
    let listener = Security::PlaintextLoopback.listen(Profile::Api, address).await;
    let listener = listener.map_err(|error| failed(&error).hint("choose another --port, or omit it"))?;
    let url = format!("http://{}/ui/#key={}", listener.local_addr(), key.expose());
    context.written(&serde_json::json!({"url": url}), &url, || {
        format!("Open the web UI at:\n\n  {url}\n\nThe link has your permissions until you press Ctrl-C.")
    })?;
    let proxy = Arc::new(Proxy::new(context, token, key.hash()));
    let routes = axum::Router::new().route(quorate_ui::socket::PATH, axum::routing::get(proxy::open_socket));
    let server = axum::serve(listener.into_tcp(), routes.fallback(proxy::serve).with_state(proxy));
    let refresh = async {
        loop {
            context.clock.sleep(REFRESH_INTERVAL).await;
            // The page reports an unreachable cluster.
            let _ = discover().await;
        }
    };
    tokio::select! {
        served = server.into_future() => served.map_err(|error| failed(&error)),
        _ = tokio::signal::ctrl_c() => Ok(()),
        () = refresh => Ok(()),
    }
}
