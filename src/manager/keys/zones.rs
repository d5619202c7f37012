//! The credentials of DNS zones, which are stored sealed.

use quorate_dns::{Provider, Zone};
use quorate_pki::keyring::DataKey;
use quorate_state::pb::DnsZone;
use quorate_wire::status::ApiError;

use super::internal;

/// Credentials open only for their zone and provider.
fn context(zone: &DnsZone) -> String {
    format!("dns/{}/{}", zone.name, zone.provider)
}

pub(crate) fn seal(zone: &mut DnsZone, credentials: &str, key: &DataKey) -> Result<(), ApiError> {
    zone.sealed_credentials = key.seal(&context(zone), credentials.as_bytes()).map_err(internal)?.into();
    zone.key_id = key.id().to_owned();
    Ok(())
}

/// A client for a stored zone.
pub(crate) fn open(zone: &DnsZone, key: &DataKey) -> Result<Zone, String> {
    let credentials =
        key.open(&context(zone), &zone.sealed_credentials).map_err(|error| error.to_string())?;
    client(zone, &String::from_utf8_lossy(&credentials))
}

/// A client for a zone whose credentials are at hand.
pub(crate) fn client(zone: &DnsZone, credentials: &str) -> Result<Zone, String> {
    let provider = Provider::named(&zone.provider).map_err(|error| format!("the provider {error}"))?;
    Zone::open(provider, credentials, &zone.origin, zone.ttl_seconds).map_err(|error| error.to_string())
}
