//! The relay of one forwarded TCP connection.

use futures::stream;
use quorate_flow::tunnel;
use quorate_wire::agent::{
    PortOrder, RelayRequest, RelayResponse, RelayStarted, relay_request, relay_response,
};
use quorate_wire::common::TunnelFrame;
use quorate_wire::status::{ApiError, Reason};
use tonic::Streaming;

use super::{Ended, Outbound, Relays};

impl Relays {
    pub(super) async fn forward_port(
        &self,
        order: PortOrder,
        outbound: &Outbound,
        inbound: &mut Streaming<RelayResponse>,
    ) -> Result<(), Ended> {
        let (work, runtime) = self.task(order.task_id, "")?;
        let port =
            u16::try_from(order.port).map_err(|_| ApiError::new(Reason::ArgumentInvalid, "invalid port"))?;
        let socket = runtime.dial(&work.unit, port).await?;
        outbound.send(relay_request::Body::Started(RelayStarted {})).await?;

        let frames = stream::unfold(inbound, next_frame);
        let wrap = |frame| RelayRequest { body: Some(relay_request::Body::Tunnel(frame)) };
        tunnel::carry(socket, frames, &outbound.0, wrap).await.map_err(|error| {
            let text = format!("the connection to port {port} of task {} broke: {error}", work.unit.task);
            ApiError::new(Reason::WrongState, text).into()
        })
    }
}

async fn next_frame(
    inbound: &mut Streaming<RelayResponse>,
) -> Option<(TunnelFrame, &mut Streaming<RelayResponse>)> {
    match inbound.message().await.ok()??.body? {
        relay_response::Body::Tunnel(frame) => Some((frame, inbound)),
        _ => None,
    }
}
