//! The route for the webhooks of Git forges. The source's secret is the only credential, and the payload is never parsed.

mod prompts;
mod refusals;

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State},
    http::{HeaderMap, StatusCode},
    routing::post,
};
use futures::FutureExt as _;
use quorate_base::tasks::TaskGroup;
use quorate_pki::forge_hook::{self, Proof, SIGNATURE_HEADER};
use quorate_wire::status::{ApiError, Reason};
use tonic::{Status, metadata::MetadataMap, service::Routes, transport::Channel};
use tower::ServiceExt as _;

use self::{prompts::Prompts, refusals::Refusals};
use super::{check_header_size, discard, error::HttpError, read_body};
use crate::{
    core::{Core, routing::Router},
    keys,
    request::{FORWARDED_BY, RETRY_AFTER, leader::LeaderRequest},
    transport::front::{Front, OPEN_BYTES},
};

const PREFIX: &str = "/hooks/sources";

struct Hooks {
    core: Core,
    router: Router,
    front: Front,
    prompts: Prompts,
    refusals: Refusals,
}

/// A webhook that this manager has verified.
#[derive(Clone)]
struct Verified {
    namespace: String,
    name: String,
    /// The signature of an empty body, which is all that a follower passes on.
    signature: String,
}

impl LeaderRequest for Verified {
    fn is_idempotent(&self) -> bool {
        true
    }
}

/// Adds the route outside the guard and the check of `Host`: a forge has no token, and uses a public name.
pub(crate) fn add_to(routes: Routes, core: &Core, router: &Router, front: Front, tasks: TaskGroup) -> Routes {
    let hooks = Hooks {
        core: core.clone(),
        router: router.clone(),
        front,
        prompts: Prompts::new(core),
        refusals: Refusals::new(core, router, tasks),
    };
    let path = format!("{PREFIX}/{{namespace}}/{{name}}");
    routes.into_axum_router().route(&path, post(receive).with_state(Arc::new(hooks))).into()
}

async fn receive(
    State(hooks): State<Arc<Hooks>>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Result<StatusCode, HttpError> {
    let (parts, body) = request.into_parts();
    check_header_size(&parts)?;
    // Gitea sends several signatures. Checking one bounds the work that an unknown sender can cause.
    let proof = parts
        .headers
        .iter()
        .find_map(|(header, value)| Proof::from_header(header.as_str(), value.as_bytes()));
    let Some(proof) = proof else {
        discard(&parts.headers, body).await;
        let is_forwarded = parts.headers.contains_key(FORWARDED_BY);
        let why = if is_forwarded { "another manager has refused it" } else { "it has no signature" };
        return Err(hooks.refusals.refuse(&namespace, &name, why).into());
    };
    let account = hooks.front.anonymous_account(&parts);
    let _open = account.charge(OPEN_BYTES)?;
    let (body, _charge) = read_body(&parts, body, &account).await?;
    let secret = match hooks.verify(&namespace, &name, &proof, &body) {
        Some(secret) => secret,
        None => {
            hooks.front.count_failure(&parts)?;
            // The source or its secret may be newer than this manager's state.
            hooks.catch_up().boxed().await?;
            let refuse =
                || hooks.refusals.refuse(&namespace, &name, "it is not signed with the source's secret");
            hooks.verify(&namespace, &name, &proof, &body).ok_or_else(refuse)?
        }
    };
    let verified = Verified { namespace, name, signature: forge_hook::sign(&secret, &[]) };
    // The headers tell the router whether another manager has forwarded the request.
    let request =
        tonic::Request::from_parts(MetadataMap::from_headers(parts.headers), parts.extensions, verified);
    let local = |hook: Verified| hooks.prompts.record(hook.namespace, hook.name).boxed();
    hooks.router.write(request, local, forward).await?;
    Ok(StatusCode::ACCEPTED)
}

impl Hooks {
    /// The source's secret, if the proof matches it.
    fn verify(&self, namespace: &str, name: &str, proof: &Proof, body: &[u8]) -> Option<String> {
        let key = keys::data_key(&self.core).ok()?;
        let view = self.core.node.view();
        let secret =
            view.source(namespace, name).and_then(|source| keys::sources::webhook_secret(source, &key).ok());
        // The body is hashed for an unknown source too, so that a large one does not reveal which sources exist.
        let is_match = proof.matches(secret.as_deref().unwrap_or_default(), body);
        secret.filter(|_| is_match)
    }

    async fn catch_up(&self) -> Result<(), ApiError> {
        let view = self.core.view(None).await?;
        if let Some(keyring) = view.keyring() {
            keys::obtain(&self.core, keyring).await?;
        }
        Ok(())
    }
}

/// Posts to the same route on the leader, which checks the signature against the newest secret.
async fn forward(channel: Channel, request: tonic::Request<Verified>) -> Result<tonic::Response<()>, Status> {
    let (metadata, _, Verified { namespace, name, signature }) = request.into_parts();
    let signature =
        signature.parse().map_err(|_| ApiError::new(Reason::Internal, "a signature is no header"))?;
    let mut headers = metadata.into_headers();
    headers.insert(SIGNATURE_HEADER, signature);
    match post_to(channel, &namespace, &name, headers).await? {
        StatusCode::ACCEPTED => Ok(tonic::Response::new(())),
        StatusCode::UNAUTHORIZED => Err(refused().into()),
        other => {
            let text = format!("the leader has not confirmed the webhook: {other}");
            Err(ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER).into())
        }
    }
}

/// Posts an empty webhook to another manager.
async fn post_to(
    channel: Channel,
    namespace: &str,
    name: &str,
    headers: HeaderMap,
) -> Result<StatusCode, Status> {
    let mut hook = axum::http::Request::post(format!("{PREFIX}/{namespace}/{name}"))
        .body(tonic::body::Body::empty())
        .map_err(|error| ApiError::new(Reason::Internal, error.to_string()))?;
    hook.headers_mut().extend(headers);
    let response = channel.oneshot(hook).await.map_err(|error| Status::from_error(Box::new(error)))?;
    Ok(response.status())
}

fn refused() -> ApiError {
    ApiError::new(
        Reason::Unauthenticated,
        "the signature is missing or wrong, or there is no such source: check the webhook's URL and secret",
    )
}
