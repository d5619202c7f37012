//! Routed hosts whose certificate a browser would refuse, now or soon.

use quorate_base::time::Timestamp;
use quorate_state::{
    State,
    notification::with_reason,
    pb::{AcmeAccount, AcmeCertificate, AcmeSettings},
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
        ordered(view, now, namespace, route, subject)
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
fn ordered(
    view: &State,
    now: Timestamp,
    namespace: &str,
    route: &HttpRoute,
    subject: String,
) -> Option<Condition> {
    let name = view.certificate_name(namespace, route);
    let remedy = order_remedy(view, namespace, &name);
    let failed = view.get::<AcmeCertificate>(&name).filter(|stored| stored.failures > 0);
    let issued = view.served_certificate(namespace, route).and_then(|stored| stored.issued.as_ref());
    if let Some(issued) = issued {
        let start = Timestamp::from_millis(issued.not_before_ms);
        let end = Timestamp::from_millis(issued.not_after_ms);
        let expiring = expiry(Validity { start, end }, now, subject.clone(), remedy.clone());
        let Some(failed) = failed else {
            return expiring.or_else(|| missing_wildcard(view, namespace, route, &subject));
        };
        let message = with_reason("the order of its next certificate has failed", &failed.error);
        let failing = Condition::new(Severity::Warning, "renewal-failed", subject, message, remedy);
        return Some(match expiring {
            Some(found) => Condition { message: format!("{}; {}", found.message, failing.message), ..found },
            None => failing,
        });
    }
    let is_off = view.get::<AcmeSettings>("").is_none();
    let (severity, reason, message) = match failed {
        _ if is_off => (Severity::Down, "acme-off", "it has no certificate, because ACME is off".to_owned()),
        Some(failed) => (Severity::Down, "order-failed", with_reason("it has no certificate", &failed.error)),
        None => (Severity::Pending, "ordering", "its certificate is being ordered".to_owned()),
    };
    Some(Condition::new(severity, reason, subject, message, remedy))
}

/// The first thing that an order for `name` depends on, and that is not known to work.
fn order_remedy(view: &State, namespace: &str, name: &str) -> String {
    let Some(settings) = view.get::<AcmeSettings>("") else {
        return "choose a certificate authority: quorate gateway acme".to_owned();
    };
    let has_account =
        view.get::<AcmeAccount>("").is_some_and(|account| account.directory == settings.directory);
    let advice = if !has_account {
        "there is no ACME account yet: make sure that the managers reach the directory given to quorate gateway acme"
    } else if view.granted_zone(namespace, name).is_some() {
        "make sure that the cluster can write to the host's DNS zone; see quorate gateway certificates"
    } else {
        "make sure that the host's DNS record and port 80 lead to the cluster; see quorate gateway certificates"
    };
    view.wildcard_problem(namespace, name).unwrap_or_else(|| advice.to_owned())
}

fn missing_wildcard(view: &State, namespace: &str, route: &HttpRoute, subject: &str) -> Option<Condition> {
    // No wildcard of a granted zone covers its apex, and nothing can be done about that.
    let lacks_zone = route.acme_wildcard && view.granted_zone(namespace, &route.host).is_none();
    let (_, parent) = route.host.split_once('.').filter(|_| lacks_zone)?;
    let remedy = view.wildcard_problem(namespace, &format!("*.{parent}"))?;
    Some(Condition::new(
        Severity::Warning,
        "no-wildcard",
        subject,
        "it cannot get the wildcard certificate that it asks for",
        remedy,
    ))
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
