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
use quorate_wire::status::{ApiError, Reason};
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
        for service in &page.services {
            groups.extend(target_groups(service, &port)?);
        }
        if page.next_page_token.is_empty() {
            return Ok(([(header::CONTENT_TYPE, "application/json")], Value::Array(groups).to_string())
                .into_response());
        }
        list.page_token = page.next_page_token;
    }
}

/// One group for each TCP port of each endpoint.
///
/// # Errors
/// The service lacks endpoints. Prometheus keeps its targets after an error, but would drop those that a list omits.
fn target_groups(service: &Service, wanted: &str) -> Result<Vec<Value>, ApiError> {
    if service.omitted_endpoints > 0 {
        let message = format!(
            "service {}/{} is too large to list: {} of its tasks would be missing; split the job, declare fewer \
             ports, or exclude it with the parameter namespace or selector",
            service.namespace, service.name, service.omitted_endpoints
        );
        return Err(ApiError::new(Reason::WrongState, message));
    }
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
    Ok(groups.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_listed_completely_or_refused() {
        let service = json!({"namespace": "shop", "name": "web", "endpoints": [{"ports": [{}]}]});
        let mut service: Service = serde_json::from_value(service).unwrap();
        service.endpoints[0].address = "10.210.0.2".to_owned();
        service.endpoints[0].ports[0].container = 80;
        assert_eq!(target_groups(&service, "").unwrap()[0]["targets"], json!(["10.210.0.2:80"]));

        service.omitted_endpoints = 7;
        // The omitted tasks may be of a version that has the wanted port.
        for port in ["", "metrics"] {
            let error = target_groups(&service, port).unwrap_err();
            assert!(error.message.starts_with("service shop/web is too large to list: 7 of"), "{error}");
            assert!(HttpError::from(error).into_response().status().is_client_error());
        }
    }
}
