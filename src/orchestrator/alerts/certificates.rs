//! Certificates that are about to expire.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_state::{State, notification::AlertKind, pb::CaUser};

use super::{
    Observations, Validity, manager_subject,
    survey::{Survey, Verdict},
};

const DAY: Duration = Duration::from_secs(86_400);
/// The longest warning. A short-lived certificate gets its last sixth, by when a renewal is overdue.
const NOTICE: Duration = DAY.saturating_mul(14);
/// A user's certificate with a shorter life is meant to run out.
const MIN_USER_LIFETIME: Duration = DAY.saturating_mul(30);
const RENEWED: Verdict = Verdict::Fine("the certificate was renewed");

pub(super) fn judge(survey: &mut Survey<'_>, view: &State, seen: &Observations) {
    let now = seen.now;
    let mut judge = |namespace: &str, subject: &str, verdict| {
        survey.judge(AlertKind::CertificateExpiring, namespace, subject, verdict);
    };
    for one in &seen.certificates {
        let verdict =
            one.validity.map_or(Verdict::Undecided, |validity| expiry("the certificate", validity, now));
        judge(&one.namespace, &one.subject, verdict);
    }
    for manager in &seen.managers {
        let verdict = manager.checkup.as_ref().map_or(Verdict::Undecided, |checkup| {
            let expiring = checkup.certificates.iter().filter(|(_, validity)| validity.is_expiring(now));
            let first = expiring.min_by_key(|(_, validity)| validity.end);
            first.map_or(RENEWED, |(name, validity)| {
                expiry(&format!("its {name} certificate"), *validity, now)
            })
        });
        judge("", &manager_subject(&manager.name), verdict);
    }
    for (name, validity) in newest_of_users(view) {
        let is_long_lived = validity.end.since(validity.start) >= MIN_USER_LIFETIME;
        let was_abandoned = now.since(validity.end) > NOTICE;
        if is_long_lived && !was_abandoned {
            judge("", &format!("user {name}"), expiry("the certificate", validity, now));
        }
    }
}

/// For each user, the certificate that is valid the longest.
fn newest_of_users(view: &State) -> BTreeMap<&str, Validity> {
    let mut users: Vec<&CaUser> = view.list("").collect();
    users.sort_by_key(|user| user.expires_ms);
    let validity = |user: &CaUser| Validity {
        start: Timestamp::from_millis(user.created_ms),
        end: Timestamp::from_millis(user.expires_ms),
    };
    users.into_iter().map(|user| (user.name.as_str(), validity(user))).collect()
}

impl Validity {
    pub(crate) fn is_expiring(self, now: Timestamp) -> bool {
        let lifetime = self.end.since(self.start);
        self.end.since(now) <= NOTICE.min(lifetime / 6)
    }
}

fn expiry(what: &str, validity: Validity, now: Timestamp) -> Verdict {
    let end = validity.end;
    if end <= now {
        Verdict::failing_as("expired", format!("{what} expired at {end}"))
    } else if validity.is_expiring(now) {
        Verdict::failing(format!("{what} expires at {end}"))
    } else {
        RENEWED
    }
}
