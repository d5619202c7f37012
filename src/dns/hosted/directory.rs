//! Chooses among the zones of an account. The library takes the first whose name fits, even a private one.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use dns_update::{
    DnsUpdater, Error, Result,
    providers::{google_cloud_dns::GoogleCloudDnsConfig, route53::Route53Config},
};
use quorate_base::{Clock, Mono};
use tokio::sync::Mutex;

use super::{google, route53};

/// How long a list of zones is used. The requests of one change share it, and a recreated zone is found soon.
const MAX_AGE: Duration = Duration::from_secs(60);

pub(super) enum Account {
    Google(GoogleCloudDnsConfig),
    Route53(Route53Config),
}

impl Account {
    /// The zone that the credentials name.
    fn fixed_zone(&self) -> Option<String> {
        match self {
            Self::Google(config) => config.managed_zone.clone(),
            Self::Route53(config) => config.hosted_zone_id.clone(),
        }
    }

    async fn zones(&self) -> Result<Vec<ListedZone>> {
        match self {
            Self::Google(config) => google::zones(config).await,
            Self::Route53(config) => route53::zones(config).await,
        }
    }

    fn client(&self, id: &str) -> Result<DnsUpdater> {
        let id = Some(id.to_owned());
        match self {
            Self::Google(config) => {
                DnsUpdater::new_google_cloud_dns(GoogleCloudDnsConfig { managed_zone: id, ..config.clone() })
            }
            Self::Route53(config) => {
                DnsUpdater::new_route53(Route53Config { hosted_zone_id: id, ..config.clone() })
            }
        }
    }
}

pub(super) struct ListedZone {
    pub(super) id: String,
    /// With or without a trailing dot.
    pub(super) domain: String,
    pub(super) is_private: bool,
}

#[derive(Default)]
struct Cache {
    zones: Vec<ListedZone>,
    listed_at: Option<Mono>,
    /// By the ID of their zone.
    clients: BTreeMap<String, Arc<DnsUpdater>>,
}

pub(super) struct Directory {
    account: Account,
    cache: Mutex<Cache>,
}

impl Directory {
    pub(super) fn new(account: Account) -> Self {
        Self { account, cache: Mutex::default() }
    }

    /// A client for the zone that has the records of `name`.
    pub(super) async fn client(&self, origin: &str, name: &str) -> Result<Arc<DnsUpdater>> {
        let mut cache = self.cache.lock().await;
        let id = match self.account.fixed_zone() {
            Some(id) => id,
            None => {
                let now = Clock::system().monotonic();
                if cache.listed_at.is_none_or(|at| now.since(at) >= MAX_AGE) {
                    cache.zones = self.account.zones().await?;
                    cache.listed_at = Some(now);
                }
                choose(&cache.zones, origin, name).ok_or(Error::NotFound)?.id.clone()
            }
        };
        if let Some(client) = cache.clients.get(&id) {
            return Ok(client.clone());
        }
        let client = Arc::new(self.account.client(&id)?);
        cache.clients.insert(id, client.clone());
        Ok(client)
    }
}

/// The closest public zone within `origin`. Without one, a private zone is what the operator means.
fn choose<'z>(zones: &'z [ListedZone], origin: &str, name: &str) -> Option<&'z ListedZone> {
    zones.iter().filter(|zone| is_within(name, &zone.domain)).min_by_key(|zone| {
        let is_preferred = !zone.is_private && is_within(&zone.domain, origin);
        (!is_preferred, Reverse(zone.domain.len()), zone.is_private)
    })
}

fn is_within(name: &str, domain: &str) -> bool {
    let rest = name.trim_end_matches('.').strip_suffix(domain.trim_end_matches('.'));
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_zone_is_used_only_if_the_domain_has_no_public_one() {
        let zones = [
            ("private", "shop.test.", true),
            ("public", "shop.test.", false),
            ("delegated", "eu.shop.test.", false),
            ("office", "office.shop.test.", true),
        ]
        .map(|(id, domain, is_private)| ListedZone {
            id: id.into(),
            domain: domain.into(),
            is_private,
        });
        for (origin, name, expected) in [
            ("shop.test", "shop.test", Some("public")),
            ("shop.test", "a.eu.shop.test", Some("delegated")),
            ("shop.test", "a.office.shop.test", Some("public")),
            ("team.shop.test", "a.team.shop.test", Some("public")),
            ("office.shop.test", "a.office.shop.test", Some("office")),
            ("workshop.test", "workshop.test", None),
        ] {
            assert_eq!(choose(&zones, origin, name).map(|zone| zone.id.as_str()), expected, "{name}");
        }
    }
}
