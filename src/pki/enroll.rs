//! Joining and leaving a cluster.

mod contact;

use std::{path::Path, time::Duration};

use quorate_proto::ca::{self as pb, enrollment_service_client::EnrollmentServiceClient};
use tonic::{Code, Status, transport::Channel};

pub use self::contact::Contact;
use crate::{
    Certificate, JoinToken, LeaderPath, Membership, PkiError, Profile, Security, Tls, directory,
    tls::Material,
};

/// Time limit for one call that does not wait for changes.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to keep trying while no manager is available. With the last attempt, a join fails within 15 s.
const RETRY_WINDOW: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Registers the key in `dir`, creating it if necessary, and stores the node's certificate there. `addresses` are
/// managers' agent ports. Repeating a join is harmless.
///
/// # Errors
/// The token or the name was refused, no manager is available, or `dir` cannot be written.
pub async fn join(
    dir: &Path,
    name: &str,
    token: &JoinToken,
    addresses: &[String],
) -> Result<Membership, PkiError> {
    rejoin(dir, name, token, addresses, None).await
}

/// Like [`join`]. `former` are the PEM certificate and key with which this machine left the cluster. They prove that the
/// name is its own.
///
/// # Errors
/// As [`join`].
pub async fn rejoin(
    dir: &Path,
    name: &str,
    token: &JoinToken,
    addresses: &[String],
    former: Option<(&str, &str)>,
) -> Result<Membership, PkiError> {
    let enrollment = at_any(addresses, |address| join_at(address, dir, name, token, former)).await?;
    directory::remove_bootstrap(dir)?;
    directory::write_managers(dir, &enrollment.managers)?;
    directory::write(dir, directory::ROOTS, &enrollment.roots)?;
    directory::write(dir, directory::CERTIFICATE, &enrollment.certificate)?;
    Ok(Tls::load(dir, false)?.membership().borrow().clone())
}

async fn join_at(
    address: String,
    dir: &Path,
    name: &str,
    token: &JoinToken,
    former: Option<(&str, &str)>,
) -> Result<pb::Enrollment, PkiError> {
    let anonymous = pinned(&address, token).await?;
    // Damaged credentials only lose the claim to the name.
    let identified = former.and_then(|former| Tls::client(Some(&anonymous.roots()), Some(former)).ok());
    let tls = identified.unwrap_or(anonymous);
    let request = pb::JoinRequest {
        token: token.to_string(),
        name: name.to_owned(),
        csr: directory::node_key(dir)?.csr()?,
    };
    let mut response = client(&tls, &address)?.join(request.clone()).await?.into_inner();
    if !response.redirect.is_empty() {
        let leader = response.redirect;
        response = match client(&tls, &leader)?.join(request).await.map_err(PkiError::from) {
            Err(PkiError::Unavailable(why)) => {
                return Err(PkiError::Unavailable(format!("redirected to the leader at {leader}: {why}")));
            }
            joined => joined?.into_inner(),
        };
    }
    response.enrollment.ok_or_else(|| PkiError::Unavailable("the leader changed".to_owned()))
}

/// Downloads the root from a server that is not trusted yet, and trusts it if the token pins it.
async fn pinned(address: &str, token: &JoinToken) -> Result<Tls, PkiError> {
    let unverified = Tls::new(None, false, Material::default());
    let pem = match client(&unverified, address)?.get_root(pb::GetRootRequest {}).await {
        Err(status)
            if matches!(
                status.code(),
                Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied
            ) =>
        {
            return Err(PkiError::invalid(format!(
                "{address} is not a manager's agent port, which is 7421 by default"
            )));
        }
        Err(status) => {
            return Err(match PkiError::from(status) {
                PkiError::Invalid(why) => PkiError::Invalid(format!("cannot join through {address}: {why}")),
                other => other,
            });
        }
        Ok(response) => response.into_inner().root,
    };
    trust_pinned(&pem, token).ok_or_else(|| {
        PkiError::Refused(format!(
            "the join token does not match the CA at {address}: it is for another cluster, or the CA has been \
             rotated; create a new one with: quorate cluster token create"
        ))
    })
}

fn trust_pinned(pem: &str, token: &JoinToken) -> Option<Tls> {
    // The pin covers only the first certificate, so no other may become a root.
    Certificate::from_pem(pem).ok().filter(|root| token.pins(root) && root.intermediates.is_empty())?;
    Tls::client(Some(pem), None).ok()
}

impl Tls {
    /// Revokes this agent's own key. A key that the cluster does not know counts as revoked.
    ///
    /// # Errors
    /// The node is a manager, or no manager is available.
    pub async fn leave(&self, seeds: &[String]) -> Result<Departure, PkiError> {
        at_any(&self.addresses(seeds), |address| self.leave_at(address)).await
    }

    async fn leave_at(&self, address: String) -> Result<Departure, PkiError> {
        let mut manager = client(self, &address)?;
        for _hop in 0..2 {
            match manager.leave(pb::LeaveRequest {}).await.map(tonic::Response::into_inner) {
                Ok(response) if !response.redirect.is_empty() => {
                    manager = leader_client(self, &response.redirect, &address)?
                }
                Err(status) if status.code() != Code::Unauthenticated => return Err(status.into()),
                Ok(response) if response.runs_elsewhere => return Ok(Departure::OfCopy),
                _ => return Ok(Departure::Revoked),
            }
        }
        Err(PkiError::Unavailable("the leader changed".to_owned()))
    }
}

/// What became of the key of a node that has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The cluster no longer accepts it.
    Revoked,
    /// It stays valid, because the data directory is a copy of that of another machine.
    OfCopy,
}

/// Tries the addresses in turn until one gives a definite response.
async fn at_any<T, F>(addresses: &[String], call: impl Fn(String) -> F) -> Result<T, PkiError>
where
    F: Future<Output = Result<T, PkiError>>,
{
    match try_in_turn(addresses, call).await {
        Err(PkiError::Unavailable(failures)) => Err(no_manager(&failures)),
        result => result,
    }
}

fn no_manager(failures: &str) -> PkiError {
    PkiError::Unavailable(format!("no manager is available ({failures})"))
}

/// Like [`at_any`], but `Unavailable` only lists the last failure of each address.
async fn try_in_turn<T, F>(addresses: &[String], call: impl Fn(String) -> F) -> Result<T, PkiError>
where
    F: Future<Output = Result<T, PkiError>>,
{
    if addresses.is_empty() {
        return Err(PkiError::invalid("a manager's address is required"));
    }
    let clock = quorate_base::Clock::system();
    let started = clock.monotonic();
    let mut failures = vec![String::new(); addresses.len()];
    loop {
        for (index, address) in addresses.iter().enumerate() {
            failures[index] = match tokio::time::timeout(CALL_TIMEOUT, Box::pin(call(address.clone()))).await
            {
                Ok(Err(PkiError::Unavailable(why))) => format!("{address}: {why}"),
                Ok(result) => return result,
                Err(_) => format!("{address}: timed out"),
            };
            let has_tried_all = !failures.iter().any(String::is_empty);
            if has_tried_all && clock.monotonic().since(started) >= RETRY_WINDOW {
                return Err(PkiError::Unavailable(failures.join("; ")));
            }
        }
        clock.sleep(RETRY_PAUSE).await;
    }
}

/// A client that never falls back to plain text, since the responses decide whom this node trusts.
pub(crate) fn client(tls: &Tls, address: &str) -> Result<EnrollmentServiceClient<Channel>, PkiError> {
    let dialer = Security::Tls(tls.clone()).strict().dialer(Profile::Agent, address);
    Ok(EnrollmentServiceClient::new(
        dialer.map_err(|error| PkiError::invalid(error.to_string()))?.connect_lazy(),
    ))
}

/// Like [`client`], for the `leader` that `follower` has named. It goes through the follower if it must.
pub(crate) fn leader_client(
    tls: &Tls,
    leader: &str,
    follower: &str,
) -> Result<EnrollmentServiceClient<Channel>, PkiError> {
    let paths = [LeaderPath::Direct, LeaderPath::Proxy(follower.to_owned())];
    let dialer = Security::Tls(tls.clone()).strict().leader_dialer(leader, &paths);
    let dialer = dialer.map_err(|error| PkiError::invalid(error.to_string()))?;
    Ok(EnrollmentServiceClient::new(dialer.connect_lazy()))
}

impl From<Status> for PkiError {
    fn from(status: Status) -> Self {
        if let Some(failure) = crate::tls_failure(&status) {
            return Self::Invalid(failure);
        }
        // The server may be untrusted.
        let text = status.message().replace(char::is_control, " ");
        match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => Self::Refused(text),
            Code::AlreadyExists | Code::InvalidArgument | Code::FailedPrecondition => Self::Invalid(text),
            _ => Self::Unavailable(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Role};

    #[test]
    fn only_the_pinned_root_is_trusted() {
        let [ours, other] =
            [(); 2].map(|()| Authority::generate(quorate_base::Clock::system().now()).unwrap());
        let token = ours.join_token(Role::Agent, &JoinToken::new_id()).unwrap();
        assert!(trust_pinned(ours.root(), &token).is_some());
        assert!(trust_pinned(other.root(), &token).is_none());
        assert!(trust_pinned(&[ours.root(), other.root()].concat(), &token).is_none());
    }
}
