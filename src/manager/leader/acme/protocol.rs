//! The exchanges with an ACME directory (RFC 8555).

use std::{ops::Range, time::Duration};

use futures::future::BoxFuture;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, HttpClient, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use quorate_pki::{Certificate, PrivateKey, keyring::DataKey};
use quorate_state::pb::{AcmeAccount, AcmeChallenge, AcmeIssued, AcmeSettings};

use super::https;
use crate::keys::sites::{certificate_for, key_context};

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

/// The context with which the account's credentials are sealed.
const ACCOUNT_CONTEXT: &str = "acme/account";
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(60));
const MAX_CHAIN_BYTES: usize = 64 << 10;
const MAX_TOKEN_BYTES: usize = 512;

/// Opens a registered account.
pub(super) async fn open(
    http: Box<dyn HttpClient>,
    stored: &AcmeAccount,
    key: &DataKey,
) -> Result<Account, Error> {
    let credentials = serde_json::from_slice(&key.open(ACCOUNT_CONTEXT, &stored.sealed_credentials)?)?;
    Ok(Account::builder_with_http(http).from_credentials(credentials).await?)
}

/// Opens the stored account or registers one. Also returns its current record.
pub(super) async fn account(
    http: Box<dyn HttpClient>,
    settings: &AcmeSettings,
    stored: Option<&AcmeAccount>,
    key: &DataKey,
) -> Result<(Account, AcmeAccount), Error> {
    let directory = settings.directory.clone();
    let email = settings.email.clone();
    let mailto = format!("mailto:{email}");
    let contact = Vec::from_iter((!email.is_empty()).then_some(mailto.as_str()));
    if let Some(stored) = stored.filter(|stored| stored.directory == directory) {
        let account = open(http, stored, key).await?;
        if stored.email != email {
            account.update_contacts(&contact).await?;
        }
        return Ok((account, AcmeAccount { email, ..stored.clone() }));
    }
    let new = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
    let (account, credentials) =
        Account::builder_with_http(http).create(&new, directory.clone(), None).await?;
    let sealed_credentials = key.seal(ACCOUNT_CONTEXT, &serde_json::to_vec(&credentials)?)?.into();
    Ok((account, AcmeAccount { directory, email, sealed_credentials, key_id: key.id().to_owned() }))
}

fn identifier(issued: &AcmeIssued) -> Result<CertificateIdentifier<'static>, Error> {
    let certificate = Certificate::from_pem(&issued.chain_pem)?;
    Ok(CertificateIdentifier::try_from(certificate.der())?.into_owned())
}

/// When the authority would like a certificate to be renewed, and how soon to ask again (RFC 9773).
pub(super) async fn renewal_window(
    account: &Account,
    issued: &AcmeIssued,
) -> Result<(Range<u64>, Duration), Error> {
    let (info, ask_again) = account.renewal_info(&identifier(issued)?).await?;
    let millis = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
    let window = info.suggested_window;
    Ok((millis(window.start.unix_timestamp())..millis(window.end.unix_timestamp()), ask_again))
}

/// Names the `previous` certificate if the authority accepts that, which exempts a renewal from its rate limits. It
/// refuses one that is another account's or already replaced.
async fn new_order(account: &Account, host: &str, previous: Option<&AcmeIssued>) -> Result<Order, Error> {
    let identifiers = [Identifier::Dns(host.to_owned())];
    if let Some(replaced) = previous.and_then(|previous| identifier(previous).ok()) {
        match account.new_order(&NewOrder::new(&identifiers).replaces(replaced)).await.map_err(Error::from) {
            Err(error) if https::retry_after(&error).is_none() => {
                tracing::debug!(host, %error, "ordering without naming the previous certificate");
            }
            result => return result,
        }
    }
    Ok(account.new_order(&NewOrder::new(&identifiers)).await?)
}

/// Orders a certificate with a new key. `publish` returns once the authority can see a challenge of this `kind`.
pub(super) async fn order<'a>(
    account: &Account,
    host: &str,
    previous: Option<&AcmeIssued>,
    key: &DataKey,
    kind: ChallengeType,
    publish: impl Fn(AcmeChallenge) -> BoxFuture<'a, Result<(), Error>>,
) -> Result<AcmeIssued, Error> {
    let is_dns = kind == ChallengeType::Dns01;
    let name = if is_dns { "DNS-01" } else { "HTTP-01" };
    let mut order = Box::pin(new_order(account, host, previous)).await?;
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let offered = authorization.challenge(kind.clone()).filter(|one| one.token.len() <= MAX_TOKEN_BYTES);
        let mut challenge =
            offered.ok_or_else(|| format!("the authority offers no usable {name} challenge"))?;
        let proof = challenge.key_authorization();
        let published = if is_dns {
            AcmeChallenge { token: String::new(), response: proof.dns_value() }
        } else {
            AcmeChallenge { token: challenge.token.clone(), response: proof.as_str().to_owned() }
        };
        publish(published).await?;
        challenge.set_ready().await?;
    }
    if order.poll_ready(&POLLING).await? != OrderStatus::Ready {
        return Err(rejection(&mut order).await.unwrap_or_else(|| "the authority rejected the order".into()));
    }
    // `Order::finalize` would choose P-384, which ring does not accelerate, and every full handshake signs with it.
    let private = PrivateKey::generate()?;
    order.finalize_csr(&private.site_csr(host)?).await?;
    let private_pem = private.to_pem();
    let chain_pem = order.poll_certificate(&POLLING).await?;
    if chain_pem.len() > MAX_CHAIN_BYTES {
        return Err("the issued chain is larger than 64 KiB".into());
    }
    let leaf = certificate_for(host, [chain_pem.as_str(), private_pem.as_str()].concat().as_bytes())?.leaf;
    Ok(AcmeIssued {
        chain_pem,
        sealed_key: key.seal(&key_context(host), private_pem.as_bytes())?.into(),
        key_id: key.id().to_owned(),
        not_before_ms: leaf.not_before.as_millis(),
        not_after_ms: leaf.not_after.as_millis(),
    })
}

/// Why the validation failed.
async fn rejection(order: &mut Order) -> Option<Error> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges.iter().find_map(|challenge| Some(challenge.error.as_ref()?.to_string().into()))
}
