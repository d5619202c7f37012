//! Whether an unencrypted overlay may cross the internet.

use std::net::IpAddr;

use crate::common::NetworkSettings;

const MAX_NAMED: usize = 3;

impl NetworkSettings {
    /// A warning if VXLAN leads to or from a public address. `nodes` are names with their data addresses.
    #[must_use]
    pub fn encryption_warning<'n>(
        &self,
        nodes: impl IntoIterator<Item = (&'n str, &'n str)>,
    ) -> Option<String> {
        let nodes: Vec<(&str, IpAddr)> =
            nodes.into_iter().filter_map(|(name, address)| Some((name, address.parse().ok()?))).collect();
        let public = nodes.iter().filter(|(_, address)| is_public(*address));
        let named: Vec<_> =
            public.take(MAX_NAMED).map(|(name, address)| format!("{address} ({name})")).collect();
        let sends_cleartext = self.is_overlay() && !self.is_wireguard() && nodes.len() > 1;
        (sends_cleartext && !named.is_empty()).then(|| {
            format!(
                "the overlay is unencrypted and uses public addresses, such as {}, so others may read or forge its \
                 traffic; to encrypt it, run: quorate network configure --tunnel wireguard",
                named.join(", ")
            )
        })
    }
}

fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10, which carriers and VPNs such as Tailscale use.
            let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
            !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared)
        }
        IpAddr::V6(ip) => !(ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local()),
    }
}
