//! The table of providers.

use std::time::Duration;

use crate::{Error, Limits, credentials::Credentials, propagation, rfc2136::Primary};

pub(crate) enum Backend {
    Rfc2136(Primary),
    #[cfg(feature = "hosted")]
    Hosted(crate::hosted::Api),
}

type Open = fn(&Credentials) -> Result<Backend, Error>;

/// A kind of DNS server or service.
#[derive(Debug)]
pub struct Provider {
    /// Its name.
    pub name: &'static str,
    /// A short TTL that it accepts, in seconds.
    pub default_ttl: u32,
    /// How much may be asked of it.
    pub limits: Limits,
    /// How long its name servers may take to serve a new record.
    pub(crate) propagation: Duration,
    pub(crate) open: Open,
}

const fn provider(name: &'static str, default_ttl: u32, open: Open) -> Provider {
    Provider { name, default_ttl, limits: Limits::HOSTED, propagation: propagation::USUAL_WAIT, open }
}

/// The [`Open`] of a provider with an API, given its function in `hosted::accounts`.
#[cfg(feature = "hosted")]
macro_rules! hosted {
    ($open:ident) => {
        |credentials| crate::hosted::accounts::$open(credentials).map(Backend::Hosted)
    };
}

#[cfg(not(feature = "hosted"))]
macro_rules! hosted {
    ($open:ident) => {
        |_| {
            Err(Error::of(
                "this manager was built without hosted DNS providers: install a package, or build with the feature \
                 hosted-dns",
            ))
        }
    };
}

const PROVIDERS: &[Provider] = &[
    provider("rfc2136", 30, |c| Primary::new(c).map(Backend::Rfc2136)).limited(Limits::OWN_SERVER),
    provider("azuredns", 30, hosted!(azure)),
    provider("cloudflare", 60, hosted!(cloudflare)),
    provider("desec", 3600, hosted!(desec)).limited(Limits::DESEC),
    provider("digitalocean", 30, hosted!(digitalocean)),
    provider("gandiv5", 300, hosted!(gandiv5)).slow(20),
    provider("gcloud", 30, hosted!(google)),
    provider("godaddy", 600, hosted!(godaddy)),
    provider("hetzner", 60, hosted!(hetzner)),
    provider("ionos", 300, hosted!(ionos)).slow(15),
    provider("linode", 300, hosted!(linode)),
    provider("ovh", 60, hosted!(ovh)),
    provider("pdns", 30, hosted!(powerdns)).limited(Limits::OWN_SERVER),
    provider("porkbun", 600, hosted!(porkbun)).slow(10),
    provider("route53", 30, hosted!(route53)),
    provider("scaleway", 60, hosted!(scaleway)),
    provider("vultr", 120, hosted!(vultr)),
];

impl Provider {
    const fn limited(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// For name servers that are known to lag by up to this long.
    const fn slow(self, minutes: u64) -> Self {
        Self { propagation: Duration::from_mins(minutes), ..self }
    }

    /// Finds a provider. Matching is case-insensitive.
    ///
    /// # Errors
    /// There is none of that name. The error lists them.
    pub fn named(name: &str) -> Result<&'static Self, Error> {
        PROVIDERS.iter().find(|one| one.name.eq_ignore_ascii_case(name.trim())).ok_or_else(|| {
            let names = Vec::from_iter(PROVIDERS.iter().map(|one| one.name));
            Error(format!("must be one of {}", names.join(", ")))
        })
    }
}

#[cfg(test)]
#[cfg(feature = "hosted")]
mod tests {
    use super::*;

    /// Opening a provider sends nothing.
    #[test]
    fn each_provider_opens_with_the_variables_that_the_manual_lists() {
        let manual = include_str!("../../docs/reference/dns.md");
        for provider in PROVIDERS {
            let name = provider.name;
            let row = manual.lines().rfind(|line| line.starts_with(&format!("| `{name}` |"))).expect(name);
            assert!(row.ends_with(&format!("| {} s |", provider.default_ttl)), "{row}");
            let minutes = provider.propagation.as_secs() / 60;
            let is_slow = provider.propagation > propagation::USUAL_WAIT;
            assert_eq!(row.contains(&format!("up to {minutes} minutes")), is_slow, "{row}");
            let line = |variable: &str| match variable {
                "OVH_ENDPOINT" => format!("{variable}=ovh-eu\n"),
                "PDNS_API_URL" => format!("{variable}=http://127.0.0.1:9\n"),
                "RFC2136_TSIG_ALGORITHM" => format!("{variable}=HMAC-SHA512.\n"),
                _ => format!("{variable}=abcd\n"),
            };
            let text: String = match name {
                "gcloud" => r#"{"project_id": "shop"}"#.to_owned(),
                _ => row.split('`').map(line).collect(),
            };
            assert_eq!((provider.open)(&Credentials::new(&text)).err(), None, "{name}");
            assert!((provider.open)(&Credentials::new("")).is_err(), "{name}");
        }
    }
}
