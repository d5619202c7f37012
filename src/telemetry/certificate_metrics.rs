//! The series that are labelled by gateway host. The process's recorder cannot remove a series, so these are kept apart.

use std::sync::Mutex;

use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_base::Timestamp;
use quorate_base::sync::lock;

use crate::metrics::{
    GATEWAY_CERTIFICATE_EXPIRY, GATEWAY_CERTIFICATE_FAILED_ORDERS, GATEWAY_CERTIFICATE_LIFETIME,
};
use crate::metrics::{
    gateway_certificate_expiry, gateway_certificate_failed_orders, gateway_certificate_lifetime,
};

static HOSTS: Mutex<Vec<HostCertificate>> = Mutex::new(Vec::new());

/// The certificate of a host that is routed with TLS.
#[derive(Clone, Debug)]
pub struct HostCertificate {
    /// The namespace that owns the host.
    pub namespace: String,
    /// The host.
    pub host: String,
    /// Whether it is ordered by ACME, and not read from a secret.
    pub is_acme: bool,
    /// The start and end of its validity, if the host has a certificate.
    pub validity: Option<(Timestamp, Timestamp)>,
    /// See [`GATEWAY_CERTIFICATE_FAILED_ORDERS`].
    pub failed_orders: u32,
}

/// Replaces all series.
pub fn set(hosts: Vec<HostCertificate>) {
    *lock(&HOSTS) = hosts;
}

/// The series in Prometheus' text format.
pub(crate) fn render() -> String {
    let hosts = lock(&HOSTS);
    if hosts.is_empty() {
        return String::new();
    }
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        for metric in
            [GATEWAY_CERTIFICATE_EXPIRY, GATEWAY_CERTIFICATE_LIFETIME, GATEWAY_CERTIFICATE_FAILED_ORDERS]
        {
            metric.describe();
        }
        for HostCertificate { namespace, host, is_acme, validity, failed_orders } in hosts.iter() {
            let source = if *is_acme { "acme" } else { "secret" };
            if let Some((start, end)) = validity {
                gateway_certificate_expiry(namespace, host, source, end.as_millis() / 1_000);
                gateway_certificate_lifetime(namespace, host, source, end.since(*start));
            }
            if *is_acme {
                gateway_certificate_failed_orders(namespace, host, u64::from(*failed_orders));
            }
        }
    });
    recorder.handle().render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_host_leaves_no_series() {
        let host = |name: &str| HostCertificate {
            namespace: "shop".to_owned(),
            host: name.to_owned(),
            is_acme: false,
            validity: Some((Timestamp::from_millis(2_000), Timestamp::from_millis(9_000))),
            failed_orders: 0,
        };
        set(vec![host("a.test"), host("b.test")]);
        assert!(render().contains("b.test"));
        set(vec![host("a.test")]);
        let text = render();
        let labels = r#"{namespace="shop",host="a.test",source="secret"}"#;
        assert!(text.contains(&format!("expiry_timestamp_seconds{labels} 9\n")), "{text}");
        assert!(text.contains(&format!("lifetime_seconds{labels} 7\n")), "{text}");
        assert!(!text.contains("b.test"), "{text}");
    }
}
