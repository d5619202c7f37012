//! How the harness's clients authenticate.

use anyhow::{Context as _, Result};
use quorate_pki::Security;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// A client's transport security and token.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// Plaintext, or TLS with the cluster's CA.
    pub security: Security,
    /// The access token, with TLS.
    pub token: Option<String>,
}

impl Credentials {
    /// For a cluster without TLS.
    pub const PLAINTEXT: Self = Self { security: Security::PlaintextAnywhere, token: None };

    pub(crate) fn bearer(&self) -> Result<Bearer> {
        let header = self.token.as_ref().map(|token| format!("Bearer {token}").parse::<AsciiMetadataValue>());
        Ok(Bearer(header.transpose().context("the token is not a valid header value")?))
    }
}

/// Adds the token to each request.
#[derive(Clone, Debug)]
pub(crate) struct Bearer(Option<AsciiMetadataValue>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(header) = &self.0 {
            request.metadata_mut().insert("authorization", header.clone());
        }
        Ok(request)
    }
}
