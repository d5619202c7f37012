//! Service endpoints in the format of Prometheus's HTTP service discovery.

use std::collections::BTreeMap;

use axum::{
    extract::{Query, Request, State},
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use prost::Message as _;
use quorate_methods::method;
use quorate_wire::api::{ListServicesRequest, ListServicesResponse, Service};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use super::{Services, bridge, error::HttpError};

/// The route.
pub(super) const PATH: &str = "/api/discovery/prometheus";

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Params {
    namespace: String,
    selector: String,
    /// The name of the ports to list. Empty matches all.
    port: String,
}

/// Lists the services with the caller's credentials, and responds with their targets.
pub(super) async fn prometheus(
    State(services): State<Services>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, _) = request.into_parts();
    let query =
        Query::try_from_uri(&parts.uri).map_err(|e| HttpError::new(StatusCode::BAD_REQUEST, e.body_text()));
    let Query(Params { namespace, selector, port }) = query?;
    let call = method("/quorate.api.v1.NetworkService/ListServices")
        .ok_or_else(|| Status::internal("no such method"))?;
    let mut list = ListServicesRequest { namespace, selector, page_size: 1000, ..Default::default() };
    let mut groups = Vec::new();
    loop {
        let request = bridge::request(parts.clone(), list.encode_to_vec().into());
        let page = bridge::unary(services.grpc.clone(), call, request).await?;
        let page = ListServicesResponse::decode(page).map_err(|error| Status::internal(error.to_string()))?;
        groups.extend(page.services.iter().flat_map(|service| target_groups(service, &port)));
        if page.next_page_token.is_empty() {
            return Ok(([(header::CONTENT_TYPE, "application/json")], Value::Array(groups).to_string())
                .into_response());
        }
        list.page_token = page.next_page_token;
    }
}

/// One group for each TCP port of each endpoint.
fn target_groups(service: &Service, wanted: &str) -> Vec<Value> {
    let ports =
        service.endpoints.iter().flat_map(|endpoint| endpoint.ports.iter().map(move |port| (endpoint, port)));
    let ports = ports.filter(|(_, port)| !port.udp && (wanted.is_empty() || port.name == wanted));
    let groups = ports.filter_map(|(endpoint, port)| {
        let target = port.target(&endpoint.address, &endpoint.node_address)?;
        let slot = endpoint.slot.to_string();
        let ready = endpoint.ready.to_string();
        let own = [
            ("namespace", &service.namespace),
            ("job", &service.name),
            ("task", &endpoint.task),
            ("slot", &slot),
            ("node", &endpoint.node),
            ("port_name", &port.name),
            ("ready", &ready),
        ];
        let mut labels = BTreeMap::from(own.map(|(key, value)| (format!("__meta_quorate_{key}"), value)));
        labels.extend(service.labels.iter().map(|(key, value)| {
            (
                format!("__meta_quorate_label_{}", key.replace(|c: char| !c.is_ascii_alphanumeric(), "_")),
                value,
            )
        }));
        Some(json!({"targets": [target.to_string()], "labels": labels}))
    });
    groups.collect()
}
