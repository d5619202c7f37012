//! Authentication: from a request's certificate and headers to its caller.

use std::{net::SocketAddr, sync::Arc};

use axum::http::{HeaderMap, HeaderValue, header};
use quorate_base::time::Timestamp;
use quorate_pki::{Connection, Role, access_token::AccessToken};
use quorate_state::{
    State,
    access::{Grants, Permission},
    pb::{AccessTokenRecord, CaUser},
};
use quorate_wire::{
    common::moment,
    status::{ApiError, Reason},
};

use crate::{
    access::certificate,
    request::{FORWARDED_BY, RETRY_AFTER},
};

/// The header in which a manager forwards a caller, as `KIND ID ADDRESS`.
pub(crate) const CALLER: &str = "quorate-caller";
/// The name of callers in the modes without authentication.
pub(crate) const ANONYMOUS: &str = "anonymous";

/// What a caller has proved to hold.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Credential {
    /// Nothing, in a mode that allows it.
    None,
    /// A token, by ID.
    Token(String),
    /// A user's certificate, by ID.
    Certificate(String),
    /// A manager's certificate, by name. Its holder can read the CA key, so it is an administrator.
    Manager(String),
}

/// An authenticated caller.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) credential: Credential,
    pub(crate) source: SocketAddr,
    pub(crate) name: Arc<str>,
    pub(crate) grants: Grants,
    pub(crate) expires: Option<Timestamp>,
    /// Zero for the default.
    pub(crate) rate_limit: u32,
}

impl Credential {
    /// Its kind and ID.
    pub(crate) fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::None => ("none", ""),
            Self::Token(id) => ("token", id),
            Self::Certificate(id) => ("certificate", id),
            Self::Manager(name) => ("manager", name),
        }
    }

    /// The policies that are bound to it.
    pub(crate) fn policies<'a>(&self, view: &'a State) -> Option<&'a [String]> {
        match self {
            Self::None | Self::Manager(_) => None,
            Self::Token(id) => Some(&view.get::<AccessTokenRecord>(id)?.info.as_ref()?.policies),
            Self::Certificate(id) => Some(&view.get::<CaUser>(id)?.policies),
        }
    }

    /// Looks up its holder's current permissions.
    pub(crate) fn resolve(
        self,
        source: SocketAddr,
        view: &State,
        now: Timestamp,
    ) -> Result<Caller, ApiError> {
        let (name, grants, expires, rate_limit) = match &self {
            Self::None => (ANONYMOUS.into(), Grants::ADMIN, None, 0),
            Self::Manager(name) => (format!("manager:{name}").into(), Grants::ADMIN, None, 0),
            Self::Token(id) => {
                let token = view.get::<AccessTokenRecord>(id).and_then(|record| record.info.as_ref());
                let token = token.ok_or_else(unknown_token)?;
                let expires = token.expire_time.as_ref().map(moment);
                (token.name.as_str().into(), view.grants(&token.policies), expires, token.rate_limit)
            }
            Self::Certificate(id) => {
                let user =
                    view.get::<CaUser>(id).ok_or_else(|| unauthenticated("the certificate was revoked"))?;
                let expires = Some(Timestamp::from_millis(user.expires_ms));
                (user.name.as_str().into(), view.grants(&user.policies), expires, 0)
            }
        };
        if let Some(at) = expires.filter(|at| *at <= view.credential_time(now)) {
            return Err(unauthenticated(format!("the {} expired at {at}", self.parts().0)));
        }
        Ok(Caller { credential: self, source, name, grants, expires, rate_limit })
    }
}

impl Caller {
    /// The value of the [`CALLER`] header.
    pub(crate) fn header(&self) -> String {
        let (kind, id) = self.credential.parts();
        format!("{kind} {id} {}", self.source)
    }

    /// Whether it may write jobs in some namespaces at most.
    pub(super) fn is_confined(&self) -> bool {
        !self.grants.allows(Permission::WriteJob, None)
    }

    /// Identifies its credential.
    pub(crate) fn key(&self) -> Arc<str> {
        let (kind, id) = self.credential.parts();
        format!("{kind} {id}").into()
    }

    /// The same caller according to a newer view.
    pub(crate) fn refreshed(&self, view: &State, now: Timestamp) -> Result<Self, ApiError> {
        self.credential.clone().resolve(self.source, view, now)
    }
}

/// Identifies the caller. A token takes precedence over a certificate, which may be a proxy's. Unless credentials are
/// `required`, a caller without any may do everything.
pub(crate) fn authenticate(
    view: &State,
    connection: &Connection,
    headers: &HeaderMap,
    required: bool,
    now: Timestamp,
) -> Result<Caller, ApiError> {
    let source = connection.address();
    let peer = certificate::authenticate(view, connection, now);
    if headers.contains_key(FORWARDED_BY) || headers.contains_key(CALLER) {
        let (credential, source) = match peer.map(|peer| peer.map(|peer| peer.role)) {
            // Without its caller, the call must not run with the manager's own permissions.
            Ok(Some(Role::Manager)) => {
                let forwarded = headers.get(CALLER).and_then(parse_forwarded);
                forwarded.ok_or_else(|| unauthenticated("the forwarded call does not name its caller"))?
            }
            _ if !required => (Credential::None, source),
            Ok(Some(Role::User) | None) => return Err(denied("only a manager may forward a call")),
            // A manager that has just been removed. Its client should try another one.
            Ok(Some(Role::Agent)) | Err(_) => {
                let text = "the call was forwarded by a node that is not a manager";
                return Err(ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER));
            }
        };
        return credential.resolve(source, view, now);
    }
    let credential = match (headers.get(header::AUTHORIZATION), peer?) {
        (Some(_), _) if !connection.is_tls() => {
            return Err(unauthenticated(
                "tokens are accepted only over TLS: revoke this one, and connect with TLS",
            ));
        }
        (Some(value), _) => {
            let hash = parse_bearer(value)?.hash();
            let id = hash.id();
            let stored = view.get::<AccessTokenRecord>(&id).filter(|stored| hash.matches(&stored.sha256));
            stored.map(|_| Credential::Token(id)).ok_or_else(unknown_token)?
        }
        (None, Some(peer)) => match peer.role {
            Role::Manager => Credential::Manager(peer.name.to_string()),
            Role::User => Credential::Certificate(peer.id),
            Role::Agent => return Err(denied("an agent's certificate cannot be used on the API")),
        },
        (None, None) if required => {
            return Err(unauthenticated("this cluster requires an access token or a client certificate"));
        }
        (None, None) => Credential::None,
    };
    credential.resolve(source, view, now)
}

/// Finds a token by ID or name.
pub(crate) fn find_token<'a>(view: &'a State, text: &str) -> Option<&'a quorate_wire::api::AccessToken> {
    let by_id = view.get::<AccessTokenRecord>(text).and_then(|record| record.info.as_ref());
    by_id.or_else(|| view.access_tokens().find(|token| token.name == text))
}

fn parse_bearer(value: &HeaderValue) -> Result<AccessToken, ApiError> {
    let parts = value.to_str().ok().and_then(|text| text.trim().split_once(' '));
    let Some((_, token)) = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) else {
        return Err(unauthenticated("invalid authorization header: expected Bearer TOKEN"));
    };
    token.parse::<AccessToken>().map_err(|error| unauthenticated(error.to_string()))
}

fn parse_forwarded(value: &HeaderValue) -> Option<(Credential, SocketAddr)> {
    let (kind, rest) = value.to_str().ok()?.split_once(' ')?;
    let (id, source) = rest.split_once(' ')?;
    let credential = match kind {
        "none" if id.is_empty() => Credential::None,
        "token" => Credential::Token(id.to_owned()),
        "certificate" => Credential::Certificate(id.to_owned()),
        "manager" => Credential::Manager(id.to_owned()),
        _ => return None,
    };
    Some((credential, source.parse().ok()?))
}

fn unknown_token() -> ApiError {
    unauthenticated("the token is not valid: it is mistyped, revoked or from another cluster")
}

fn unauthenticated(text: impl Into<String>) -> ApiError {
    ApiError::new(Reason::Unauthenticated, text)
}

fn denied(text: &str) -> ApiError {
    ApiError::new(Reason::PermissionDenied, text)
}

#[cfg(test)]
mod tests {
    use quorate_base::Rng;

    use super::*;

    fn mutations(text: &str) -> impl Iterator<Item = HeaderValue> {
        let mut rng = Rng::seeded(7);
        (0..5000).filter_map(move |_| {
            let mut bytes = text.as_bytes().to_vec();
            let at = rng.below(bytes.len() as u64) as usize;
            match rng.below(4) {
                0 => bytes[at] = rng.bytes::<1>()[0],
                1 => bytes.insert(at, rng.bytes::<1>()[0]),
                2 => bytes.truncate(at),
                _ => bytes.rotate_left(at),
            }
            HeaderValue::from_bytes(&bytes).ok()
        })
    }

    #[test]
    fn fuzzed_authorization_headers_match_only_with_the_whole_token_and_are_never_quoted() {
        let token: AccessToken = format!("qrt_{}", "5ec2e7aa".repeat(8)).parse().unwrap();
        for header in mutations(&format!("Bearer {}", token.expose())) {
            match parse_bearer(&header) {
                Ok(parsed) => {
                    let whole = header.to_str().unwrap().contains(token.expose());
                    assert_eq!(parsed.hash().matches(&token.hash().0), whole, "{header:?}");
                }
                Err(error) => assert!(!error.message.contains("5ec2"), "{}", error.message),
            }
        }
    }

    #[test]
    fn a_forwarded_caller_round_trips_and_fuzzing_never_changes_its_kind() {
        let source = "[::1]:9".parse().unwrap();
        let anonymous = Credential::None.resolve(source, &State::new(), Timestamp::EPOCH).unwrap();
        let kinds = [Credential::Token, Credential::Certificate, Credential::Manager];
        for credential in kinds.map(|kind| kind("a1".to_owned())).into_iter().chain([Credential::None]) {
            let header = Caller { credential: credential.clone(), ..anonymous.clone() }.header();
            assert_eq!(parse_forwarded(&header.parse().unwrap()), Some((credential.clone(), source)));
            for (parsed, _) in mutations(&header).filter_map(|header| parse_forwarded(&header)) {
                assert_eq!(parsed.parts().0, credential.parts().0);
            }
        }
    }
}
