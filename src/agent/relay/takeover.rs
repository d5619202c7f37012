//! The relay that begins a step of a takeover, and reports on it. The step goes on without the relay.

use std::time::Duration;

use quorate_wire::agent::{TakeoverOrder, relay_request::Body};

use super::{Ended, Outbound, Relays};

/// The time between two reports. The end of a step adds to an application's interruption, so it is short.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

impl Relays {
    pub(super) async fn take_over(&self, order: TakeoverOrder, outbound: &Outbound) -> Result<(), Ended> {
        let volumes = self.volumes()?;
        let namespace = order.namespace.clone();
        let stack = order.stack.clone();
        volumes.begin_takeover_step(order).await?;
        loop {
            let status = volumes.takeover_status(&namespace, &stack).unwrap_or_default();
            let is_busy = status.is_busy();
            outbound.send(Body::Takeover(status)).await?;
            if !is_busy {
                return Ok(());
            }
            self.core.clock.sleep(REPORT_INTERVAL).await;
        }
    }
}
