//! The operations on a zone, whatever its provider.

use std::time::Duration;

use futures::{
    FutureExt as _,
    future::{BoxFuture, try_join4},
};

use crate::{
    Error, Provider,
    credentials::Credentials,
    ownership::{Found, MARKER_PREFIX, marker_name},
    propagation,
    providers::Backend,
    record::{Change, Kind, Record, Value},
};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The value of the TXT record with which credentials are tried.
const PROBE: &str = "quorate-check";

/// A zone at its provider.
pub struct Zone {
    origin: String,
    ttl: u32,
    max_propagation: Duration,
    backend: Backend,
    credentials: Credentials,
}

impl Zone {
    /// Prepares to write records with `ttl` in the zone named `origin`. Sends nothing.
    ///
    /// # Errors
    /// The credentials are incomplete or malformed.
    pub fn open(provider: &Provider, credentials: &str, origin: &str, ttl: u32) -> Result<Self, Error> {
        let credentials = Credentials::new(credentials);
        let backend = (provider.open)(&credentials).map_err(|error| credentials.redact(error))?;
        Ok(Self {
            origin: origin.to_owned(),
            ttl,
            max_propagation: provider.propagation,
            backend,
            credentials,
        })
    }

    /// The longest that [`Self::await_challenge`] takes.
    #[must_use]
    pub const fn max_propagation(&self) -> Duration {
        self.max_propagation
    }

    /// Adds and removes a challenge for `domain`, which even a key that is limited to challenges may do.
    ///
    /// # Errors
    /// The provider cannot be reached, or refuses.
    pub async fn check(&self, domain: &str) -> Result<(), Error> {
        let probe = vec![challenge(domain, PROBE)];
        self.apply(&Change { add: probe.clone(), remove: probe, claims: None }).await
    }

    /// The records of exactly this host, and their owner.
    ///
    /// # Errors
    /// The provider cannot be reached, or refuses.
    pub async fn read(&self, host: &str) -> Result<Found, Error> {
        let marker = marker_name(host);
        let (v4, v6, aliases, markers) = try_join4(
            self.list(host, Kind::A),
            self.list(host, Kind::Aaaa),
            self.list(host, Kind::Cname),
            self.list(&marker, Kind::Txt),
        )
        .await?;
        let found = Found {
            addresses: v4.iter().chain(&v6).filter_map(|address| address.parse().ok()).collect(),
            alias: aliases.into_iter().next(),
            owners: markers
                .iter()
                .filter_map(|text| text.strip_prefix(MARKER_PREFIX))
                .map(str::to_owned)
                .collect(),
        };
        let may_be_from_wildcard = found.owners.is_empty() && found.resolves();
        if may_be_from_wildcard
            && let Backend::Rfc2136(primary) = &self.backend
            && !self.guarded(primary.is_in_use(&self.origin, host).boxed()).await?
        {
            return Ok(Found::default());
        }
        Ok(found)
    }

    /// Writes a change. Only by RFC 2136 is it atomic.
    ///
    /// # Errors
    /// The provider cannot be reached, or refuses.
    pub async fn apply(&self, change: &Change) -> Result<(), Error> {
        let request = match &self.backend {
            Backend::Rfc2136(primary) => primary.apply(&self.origin, change, self.ttl).boxed(),
            #[cfg(feature = "hosted")]
            Backend::Hosted(api) => api.apply(&self.origin, change, self.ttl),
        };
        self.guarded(request).await
    }

    /// Whether `host` resolves only through the wildcard of its parent. A challenge below the host would end that for
    /// as long as it exists (RFC 4592, section 2.2).
    ///
    /// # Errors
    /// The provider cannot be reached, or refuses.
    pub async fn depends_on_wildcard(&self, host: &str) -> Result<bool, Error> {
        let Some((_, parent)) = host.split_once('.').filter(|_| host != self.origin) else {
            return Ok(false);
        };
        Ok(!self.read(host).await?.resolves() && self.read(&format!("*.{parent}")).await?.resolves())
    }

    /// Adds the value of a DNS-01 challenge. A domain and its wildcard share a record, so other values stay.
    ///
    /// # Errors
    /// The provider cannot be reached, or refuses, or the challenges of the host are delegated.
    pub async fn add_challenge(&self, host: &str, value: &str) -> Result<(), Error> {
        let record = challenge(host, value);
        let name = record.name.clone();
        self.apply(&Change { add: vec![record], ..Change::default() }).await?;
        // A server silently ignores a record beside a CNAME. Before the write, a wildcard could have matched.
        match self.list(&name, Kind::Cname).await?.first() {
            Some(target) => Err(Error(format!("{name} is a CNAME record for {target}: delete it"))),
            None => Ok(()),
        }
    }

    /// Waits until the zone's name servers have a challenge, as far as that can be seen from here.
    pub async fn await_challenge(&self, host: &str, value: &str) {
        let name = challenge(host, value).name;
        propagation::wait(&self.backend, &self.origin, &name, value, self.max_propagation).boxed().await;
    }

    /// Removes the value of a challenge, if it is there.
    ///
    /// # Errors
    /// The provider cannot be reached, or refuses.
    pub async fn remove_challenge(&self, host: &str, value: &str) -> Result<(), Error> {
        self.apply(&Change { remove: vec![challenge(host, value)], ..Change::default() }).await
    }

    async fn list(&self, name: &str, kind: Kind) -> Result<Vec<String>, Error> {
        let request = match &self.backend {
            Backend::Rfc2136(primary) => primary.list(name, kind).boxed(),
            #[cfg(feature = "hosted")]
            Backend::Hosted(api) => api.list(&self.origin, name, kind),
        };
        self.guarded(request).await
    }

    /// Bounds a request, and keeps secrets out of its error.
    async fn guarded<T>(&self, request: BoxFuture<'_, Result<T, Error>>) -> Result<T, Error> {
        let result = tokio::time::timeout(TIMEOUT, request).await;
        // dns-update waits out a refusal for too many requests, so that one ends here as well.
        let result =
            result.map_err(|_| Error::of("the provider did not respond in time, or is limiting requests"))?;
        result.map_err(|error| self.credentials.redact(error))
    }
}

fn challenge(host: &str, value: &str) -> Record {
    let name = format!("_acme-challenge.{}", host.trim_start_matches("*."));
    Record { name, value: Value::Text(value.to_owned()) }
}
