//! A joining machine's first contact with its cluster, which changes nothing there.

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_proto::ca as pb;
use tonic::Code;

use super::{at_any, client, no_manager, pinned, try_in_turn};
use crate::{JoinToken, PkiError, Tls};

/// A manager that has the root which a join token pins.
pub struct Contact {
    address: String,
    token: String,
    tls: Tls,
}

impl Contact {
    /// Makes one attempt at a manager's agent port. The caller sets the deadline.
    ///
    /// # Errors
    /// No manager of the token's cluster responds there.
    pub async fn at(address: String, token: &JoinToken) -> Result<Self, PkiError> {
        let tls = Box::pin(pinned(&address, token)).await?;
        Ok(Self { address, token: token.to_string(), tls })
    }

    /// The first manager to respond. All addresses are tried at once, so their number does not delay a failure.
    ///
    /// # Errors
    /// An address belongs to something else, or no manager is available.
    pub async fn first_of(addresses: &[String], token: &JoinToken) -> Result<Self, PkiError> {
        let mut attempts: FuturesUnordered<_> = addresses
            .chunks(1)
            .map(|one| try_in_turn(one, move |address| Self::at(address, token)))
            .collect();
        let mut failures = Vec::new();
        let mut refusal = None;
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(contact) => return Ok(contact),
                Err(PkiError::Unavailable(why)) => failures.push(why),
                Err(error) => refusal = Some(error),
            }
        }
        failures.sort();
        Err(refusal.unwrap_or_else(|| no_manager(&failures.join("; "))))
    }

    /// Where the manager responded.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends `request` with the token. Returns `None` if the manager has no such check, and so is too old to join.
    ///
    /// # Errors
    /// The token was refused, or the manager has become unavailable.
    pub async fn check(
        &self,
        request: pb::CheckJoinRequest,
    ) -> Result<Option<pb::CheckJoinResponse>, PkiError> {
        let request = &pb::CheckJoinRequest { token: self.token.clone(), ..request };
        let call = |address: String| async move {
            match client(&self.tls, &address)?.check_join(request.clone()).await {
                Ok(response) => Ok(Some(response.into_inner())),
                Err(status) if status.code() == Code::Unimplemented => Ok(None),
                Err(status) => Err(PkiError::from(status)),
            }
        };
        at_any(std::slice::from_ref(&self.address), call).await
    }
}
