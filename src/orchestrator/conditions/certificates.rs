//! Routed hosts whose certificate a browser would refuse, now or soon.

use quorate_base::time::Timestamp;
use quorate_state::{
    State,
    notification::with_reason,
    pb::{AcmeCertificate, AcmeSettings},
};
use quorate_wire::common::HttpRoute;

use super::{Condition, Severity, command};
use crate::alerts::Validity;

/// Opens the secret of a route.
pub type ReadCertificate<'a> = dyn Fn(&HttpRoute) -> SecretCertificate + 'a;

/// What a manager finds in the secret of a route.
#[derive(Debug, Clone)]
pub enum SecretCertificate {
    /// The manager cannot decrypt secrets now.
    Locked,
    /// It cannot serve the host, for this reason.
    Unusable(String),
    /// It covers the host.
    Issued(Validity),
}

pub(super) fn of_route(
    view: &State,
    now: Timestamp,
    namespace: &str,
    route: &HttpRoute,
    read: &ReadCertificate<'_>,
) -> Option<Condition> {
    if !route.has_tls() {
        return None;
    }
    let subject = format!("host {}", if route.host.is_empty() { "*" } else { &route.host });
    let found = if route.acme {
        ordered(view, now, route, subject)
    } else {
        let rotate = command(namespace, &format!("secret rotate {}", route.tls_secret));
        uploaded(read(route), now, subject, format!("replace it: {rotate}"))
    };
    Some(found?.of_kind("certificate"))
}

fn uploaded(found: SecretCertificate, now: Timestamp, subject: String, remedy: String) -> Option<Condition> {
    let condition = match found {
        SecretCertificate::Locked => {
            let message = "the certificate cannot be checked while this manager lacks the key to secrets";
            Condition::new(
                Severity::Warning,
                "unknown",
                subject,
                message,
                "unlock it: quorate cluster unlock",
            )
        }
        SecretCertificate::Unusable(why) => Condition::new(Severity::Down, "unusable", subject, why, remedy),
        SecretCertificate::Issued(validity) => expiry(validity, now, subject, remedy)?,
    };
    Some(if condition.severity == Severity::Down { condition.blocking() } else { condition })
}

/// None of these fails `up`: a site is often deployed before its DNS record points here, and orders are retried.
fn ordered(view: &State, now: Timestamp, route: &HttpRoute, subject: String) -> Option<Condition> {
    let is_on = view.get::<AcmeSettings>("").is_some();
    let remedy = if is_on {
        "make sure that the host's DNS record and port 80 lead to the cluster; see quorate gateway certificates"
    } else {
        "choose a certificate authority: quorate gateway acme"
    };
    let stored = view.get::<AcmeCertificate>(&route.host);
    if let Some(issued) = stored.and_then(|stored| stored.issued.as_ref()) {
        let start = Timestamp::from_millis(issued.not_before_ms);
        let end = Timestamp::from_millis(issued.not_after_ms);
        return expiry(Validity { start, end }, now, subject, remedy.to_owned());
    }
    let (severity, reason, message) = match stored.filter(|stored| stored.failures > 0) {
        _ if !is_on => (Severity::Down, "acme-off", "it has no certificate, because ACME is off".to_owned()),
        Some(failed) => (Severity::Down, "order-failed", with_reason("it has no certificate", &failed.error)),
        None => (Severity::Pending, "ordering", "its certificate is being ordered".to_owned()),
    };
    Some(Condition::new(severity, reason, subject, message, remedy))
}

fn expiry(validity: Validity, now: Timestamp, subject: String, remedy: String) -> Option<Condition> {
    let Validity { start, end } = validity;
    let (severity, reason, message) = if end <= now {
        (Severity::Down, "expired", format!("the certificate expired at {end}"))
    } else if start > now {
        (Severity::Pending, "not-yet-valid", format!("the certificate is not valid before {start}"))
    } else if validity.is_expiring(now) {
        (Severity::Warning, "expiring", format!("the certificate expires at {end}"))
    } else {
        return None;
    };
    // The alert certificate-expiring covers these.
    Some(Condition::new(severity, reason, subject, message, remedy).quiet())
}
