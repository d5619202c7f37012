//! Asks a registry for the digest of a tag with `HEAD`. The engine's lookup uses `GET`, which Docker Hub counts as a pull.
//!
//! Every failure is `None`, after which the engine is asked and explains it.

use std::path::Path;

use base64::Engine as _;
use bollard::auth::DockerCredentials;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, WWW_AUTHENTICATE};
use hyper::{Request, Response, StatusCode};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde::Deserialize;

use super::reference::Image;

/// Holds a directory with the roots of each registry that has its own.
const ENGINE_ROOTS: &str = "/etc/docker/certs.d";
/// A registry converts a manifest whose type is missing here, which changes its digest.
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";
const MAX_BODY_BYTES: usize = 64 << 10;

/// The response of a token service, which has either field or both.
#[derive(Deserialize)]
struct Grant {
    token: Option<String>,
    access_token: Option<String>,
}

/// The digest that the tag of `image` names now.
pub(super) async fn digest(image: &Image, credentials: Option<&DockerCredentials>) -> Option<String> {
    let registry = image.registry.clone();
    let connector = tokio::task::spawn_blocking(move || {
        let roots = own_roots(&Path::new(ENGINE_ROOTS).join(registry));
        let builder = HttpsConnectorBuilder::new();
        let builder = if roots.is_empty() {
            builder.with_provider_and_platform_verifier(quorate_pki::site::provider()).ok()?
        } else {
            builder.with_tls_config(quorate_pki::site::client_config(&roots).ok()?)
        };
        Some(builder.https_only().enable_http1().build())
    });
    let client = Client::builder(TokioExecutor::new()).build(connector.await.ok()??);
    let send = |request: Request<String>| {
        let response = client.request(request);
        async move {
            let (head, body) = response.await.ok()?.into_parts();
            let body = Limited::new(body, MAX_BODY_BYTES).collect().await.ok()?;
            Some(Response::from_parts(head, body.to_bytes()))
        }
    };
    exchange(image, credentials.and_then(basic), send).await
}

/// Blocks.
fn own_roots(directory: &Path) -> String {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let roots = files.filter(|path| path.extension().is_some_and(|extension| extension == "crt"));
    Vec::from_iter(roots.filter_map(|path| std::fs::read_to_string(path).ok())).join("\n")
}

fn basic(credentials: &DockerCredentials) -> Option<String> {
    let pair = format!("{}:{}", credentials.username.as_ref()?, credentials.password.as_ref()?);
    Some(format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair)))
}

/// `login` is the value of an `Authorization` header.
async fn exchange<Sending: Future<Output = Option<Response<Bytes>>>>(
    image: &Image,
    login: Option<String>,
    send: impl Fn(Request<String>) -> Sending,
) -> Option<String> {
    let (_, name) = image.repository.split_once('/')?;
    let host = image.alias.as_ref().unwrap_or(&image.registry);
    let url = format!("https://{host}/v2/{name}/manifests/{}", image.version);
    let head = || Request::head(&url).header(ACCEPT, MANIFEST_TYPES);
    let mut response = send(finish(head(), None)?).await?;
    if response.status() == StatusCode::UNAUTHORIZED {
        let challenge = response.headers().get(WWW_AUTHENTICATE)?.to_str().ok()?;
        let authorization = match token_url(challenge, name) {
            Some(service) => {
                let granted = send(finish(Request::get(service), login)?).await?;
                let grant: Grant = serde_json::from_slice(granted.body()).ok()?;
                format!("Bearer {}", grant.token.or(grant.access_token)?)
            }
            None => login?,
        };
        response = send(finish(head(), Some(authorization))?).await?;
    }
    let digest = response.headers().get("docker-content-digest")?.to_str().ok()?;
    response.status().is_success().then(|| digest.to_owned())
}

fn finish(request: hyper::http::request::Builder, authorization: Option<String>) -> Option<Request<String>> {
    let request = match authorization {
        Some(value) => request.header(AUTHORIZATION, value),
        None => request,
    };
    request.body(String::new()).ok()
}

/// Where a token for the repository `name` is issued, if the challenge asks for one.
fn token_url(challenge: &str, name: &str) -> Option<String> {
    let parameters = challenge.strip_prefix("Bearer ")?;
    let value = |key: &str| {
        let mut pairs = parameters.split(',').filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(other, _)| *other == key).map(|(_, value)| value.trim_matches('"'))
    };
    let realm = value("realm")?;
    let separator = if realm.contains('?') { '&' } else { '?' };
    let service = value("service").unwrap_or_default().replace(' ', "%20");
    Some(format!("{realm}{separator}service={service}&scope=repository:{name}:pull"))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const BEARER: &str =
        r#"Bearer realm="https://auth.test/token",service="hub",scope="repository:acme/app:pull""#;
    const MANIFEST: &str = "HEAD https://registry.test/v2/acme/app/manifests/1";

    /// The digest, and the requests to a registry whose tokens and manifests need the login `Basic right`.
    async fn ask(challenge: &str, login: &str) -> (Option<String>, Vec<String>) {
        let seen = RefCell::new(Vec::new());
        let send = |request: Request<String>| {
            seen.borrow_mut().push(format!("{} {}", request.method(), request.uri()));
            let authorization = request.headers().get(AUTHORIZATION).map(|value| value.to_str().unwrap());
            let response = Response::builder();
            let response = match (request.uri().path(), authorization) {
                ("/token", Some("Basic right")) => response.body(Bytes::from(r#"{"token": "t"}"#)),
                (_, Some("Bearer t" | "Basic right")) => {
                    response.header("Docker-Content-Digest", "sha256:1").body(Bytes::new())
                }
                _ => response.status(401).header(WWW_AUTHENTICATE, challenge).body(Bytes::new()),
            };
            std::future::ready(response.ok())
        };
        let image = Image::parse("registry.test/acme/app:1").unwrap();
        let digest = exchange(&image, Some(login.to_owned()), send).await;
        (digest, seen.into_inner())
    }

    #[tokio::test]
    async fn a_digest_is_read_without_fetching_its_manifest() {
        let (digest, requests) = ask(BEARER, "Basic right").await;
        assert_eq!(digest.as_deref(), Some("sha256:1"));
        let token = "GET https://auth.test/token?service=hub&scope=repository:acme/app:pull";
        assert_eq!(requests, [MANIFEST, token, MANIFEST]);

        let (digest, requests) = ask("Basic realm=\"test\"", "Basic right").await;
        assert_eq!(digest.as_deref(), Some("sha256:1"));
        assert_eq!(requests, [MANIFEST, MANIFEST]);
    }

    #[tokio::test]
    async fn a_refused_login_confirms_nothing() {
        for challenge in [BEARER, "Basic realm=\"test\""] {
            assert_eq!(ask(challenge, "Basic wrong").await.0, None);
        }
    }
}
