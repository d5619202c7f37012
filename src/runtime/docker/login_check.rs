//! Tries a login at its registry, as `docker login` does.

use std::time::Duration;

use bollard::{BollardRequest, body_full};
use hyper::header::{CONTENT_TYPE, HeaderValue};

use super::DockerRuntime;
use super::fault::Operation;
use crate::fault::Fault;
use crate::secrets::RegistrySecret;
use crate::timeout::within;

const TIMEOUT: Duration = Duration::from_secs(5);

impl DockerRuntime {
    pub(super) async fn log_in_at(&self, host: &str, secret: &[u8]) -> Result<(), Fault> {
        let engine = self.engine().await?;
        let registry = self.references.parse(&format!("{host}/login")).await?;
        let login = self.login(&registry, RegistrySecret::new(secret).as_ref()).await?;
        let body = serde_json::to_vec(&login.credentials)
            .map_err(|_| Fault::permanent("cannot encode the login"))?;
        // bollard has no call for this endpoint, so a request without arguments is turned into it.
        let engine = engine.clone().with_request_modifier(move |ping| auth_request(ping, body.clone()));
        let response = within(&self.clock, TIMEOUT, engine.ping()).await;
        let response = response.ok_or_else(|| Fault::transient("the registry did not respond within 5s"))?;
        response.map(drop).map_err(|error| Operation::Login.fault(&error))
    }
}

fn auth_request(mut request: BollardRequest, credentials: Vec<u8>) -> BollardRequest {
    let mut target = request.uri().clone().into_parts();
    target.path_and_query = Some(hyper::http::uri::PathAndQuery::from_static("/auth"));
    if let Ok(uri) = hyper::Uri::from_parts(target) {
        *request.uri_mut() = uri;
    }
    *request.method_mut() = hyper::Method::POST;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    *request.body_mut() = body_full(credentials.into());
    request
}
