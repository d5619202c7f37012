//! Logs and records the refused webhooks of sources that exist. Anyone can send one, so their rate is bounded.

use std::{convert::Infallible, time::Duration};

use futures::FutureExt as _;
use quorate_base::{
    tasks::{TaskGroup, TaskKind},
    time::Timestamp,
};
use quorate_state::{
    Actor,
    pb::SourceRefusal,
    source::{self, Action},
};
use quorate_wire::status::ApiError;
use tonic::{Request, Response, Status, transport::Channel};

use super::{post_to, refused};
use crate::{
    access::limits::{Limiter, Rate},
    core::{Core, routing::Router},
    request::leader::LeaderRequest,
};

/// Log lines and writes per source.
const REPORTS: Rate = Rate { interval: Duration::from_secs(60), burst: 1 };

pub(super) struct Refusals {
    core: Core,
    router: Router,
    tasks: TaskGroup,
    limiter: Limiter<String>,
}

/// The source that has refused a webhook.
#[derive(Clone)]
struct Refusal {
    namespace: String,
    name: String,
}

impl LeaderRequest for Refusal {}

impl Refusals {
    pub(super) fn new(core: &Core, router: &Router, tasks: TaskGroup) -> Self {
        Self { core: core.clone(), router: router.clone(), tasks, limiter: Limiter::new() }
    }

    /// Returns the error for the sender. The report follows in the background, so that the time of the response does not
    /// reveal whether the source exists.
    pub(super) fn refuse(&self, namespace: &str, name: &str, why: &'static str) -> ApiError {
        let exists = self.core.node.view().source(namespace, name).is_some();
        if exists
            && let Ok(unlogged) =
                self.limiter.admit(format!("{namespace}/{name}"), REPORTS, self.core.clock.monotonic())
        {
            let refusal = Refusal { namespace: namespace.to_owned(), name: name.to_owned() };
            let reporting = report(self.core.clone(), self.router.clone(), refusal, why, unlogged);
            self.tasks
                .spawn(TaskKind::best_effort("refused webhook"), reporting.map(Ok::<(), Infallible>).boxed());
        }
        refused()
    }
}

async fn report(core: Core, router: Router, refusal: Refusal, why: &'static str, unlogged: u64) {
    let Refusal { namespace, name } = &refusal;
    tracing::warn!(%namespace, source = %name, why, unlogged, "refused a webhook: check its secret on the Git server");
    let local = |refusal| record(&core, refusal).boxed();
    if let Err(status) = router.write(Request::new(refusal), local, forward).await {
        tracing::debug!(error = status.message(), "cannot record a refused webhook");
    }
}

async fn record(core: &Core, Refusal { namespace, name }: Refusal) -> Result<(), ApiError> {
    // An earlier leader may just have recorded one.
    let last = core.node.view().source(&namespace, &name).map(|source| source.refused_webhook_ms);
    if last.is_none_or(|last| core.clock.now().since(Timestamp::from_millis(last)) < REPORTS.interval) {
        return Ok(());
    }
    let command = source::command(&namespace, &name, Action::Refusal(SourceRefusal {}));
    core.submit_operation(Actor::Manager(core.name.clone()), None, command).await.map(drop)
}

/// The leader refuses a webhook without a signature too, and records that.
async fn forward(channel: Channel, request: Request<Refusal>) -> Result<Response<()>, Status> {
    let (metadata, _, Refusal { namespace, name }) = request.into_parts();
    post_to(channel, &namespace, &name, metadata.into_headers()).await.map(|_| Response::new(()))
}
