//! Client errors.

use std::error::Error as _;
use std::fmt;
use std::time::Duration;

use quorate_base::{InvalidId, format_duration};
use quorate_pki::EndpointError;
use quorate_wire::status::{ApiError, Reason};
use thiserror::Error;
use tonic::Status;

/// A summary of the failed attempts at one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Try {
    /// The endpoint, `host:port`.
    pub endpoint: String,
    /// The number of attempts.
    pub times: u32,
    /// A description of the last failure.
    pub failure: String,
}

/// How [`Try::failure`] begins if there was no connection. Callers build a `Try` from its fields, so it cannot get another.
const NOT_CONNECTED: &str = "cannot connect: ";

impl Try {
    /// Whether the last attempt failed before a connection was open.
    #[must_use]
    pub fn could_not_connect(&self) -> bool {
        self.failure.starts_with(NOT_CONNECTED)
    }
}

impl fmt::Display for Try {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.failure)?;
        if self.times > 1 { write!(f, " ({} times)", self.times) } else { Ok(()) }
    }
}

/// A call that failed after any applicable retries.
#[derive(Debug, Error)]
pub enum ClientError {
    /// A manager rejected the request.
    #[error("{error}")]
    Api {
        /// The manager's error.
        error: Box<ApiError>,
        /// The endpoint that responded.
        endpoint: String,
        /// The request id of a write.
        request_id: Option<String>,
    },
    /// The response did not come from a compatible manager.
    #[error("unexpected response from {endpoint} ({code:?}): {message}; check that it is a Quorate manager")]
    Foreign {
        /// The endpoint that responded.
        endpoint: String,
        /// The gRPC code.
        code: tonic::Code,
        /// The status message.
        message: String,
    },
    /// No endpoint could be connected to. Nothing was sent.
    #[error("no manager can be reached")]
    Unreachable {
        /// The failure at each endpoint.
        tries: Vec<Try>,
    },
    /// The deadline expired.
    #[error("no response within {}", format_duration(*.after))]
    Deadline {
        /// The call's time limit.
        after: Duration,
        /// The endpoints and how they failed.
        tries: Vec<Try>,
        /// The last error returned by a manager, if any.
        last: Option<Box<ApiError>>,
        /// The request id of a write.
        request_id: Option<String>,
        /// Whether the write may have been committed: it was sent, and no failure was confirmed.
        outcome_unknown: bool,
    },
    /// An address that cannot be used.
    #[error(transparent)]
    Address(#[from] EndpointError),
    /// No manager address was given.
    #[error("no manager address given; specify at least one, such as 127.0.0.1:7420")]
    NoManagers,
    /// A request id that cannot be used.
    #[error(transparent)]
    RequestId(#[from] InvalidId),
}

impl ClientError {
    /// The error returned by a manager, if any.
    #[must_use]
    pub fn api(&self) -> Option<&ApiError> {
        match self {
            Self::Api { error, .. } => Some(error),
            Self::Deadline { last, .. } => last.as_deref(),
            _ => None,
        }
    }

    /// The failed attempts, by endpoint.
    #[must_use]
    pub fn tries(&self) -> &[Try] {
        match self {
            Self::Unreachable { tries } | Self::Deadline { tries, .. } => tries,
            _ => &[],
        }
    }

    /// The request ID of a write. Retrying with it applies the write at most once.
    #[must_use]
    pub fn request_id(&self) -> Option<&str> {
        match self {
            Self::Api { request_id, .. } | Self::Deadline { request_id, .. } => request_id.as_deref(),
            _ => None,
        }
    }
}

/// The error for the caller when a stream of `endpoint` ended with `status`.
pub(crate) fn broken(endpoint: String, status: Status) -> ClientError {
    let (code, message) = match Failure::of(status) {
        Failure::Api(error) => return ClientError::Api { error, endpoint, request_id: None },
        Failure::NotConnected(message) | Failure::Lost(message) => (tonic::Code::Unavailable, message),
        Failure::Foreign(status) => (status.code(), status.message().to_owned()),
    };
    ClientError::Foreign { endpoint, code, message }
}

/// The failure of one attempt.
#[derive(Debug)]
pub(crate) enum Failure {
    /// No connection: nothing was sent.
    NotConnected(String),
    /// The connection broke, or nothing came back in time.
    Lost(String),
    /// An error from a manager.
    Api(Box<ApiError>),
    /// An error from something other than a manager.
    Foreign(Status),
}

impl Failure {
    /// The retry delay, if a manager refused the call because of overload.
    pub(crate) fn overload_delay(&self) -> Option<Duration> {
        match self {
            Self::Api(error) if error.reason == Reason::Overloaded => error.retry_after,
            _ => None,
        }
    }

    /// Classifies a tonic status.
    pub(crate) fn of(status: Status) -> Self {
        if ApiError::is_ours(&status) {
            return Self::Api(Box::new(ApiError::from_status(&status)));
        }
        // Another endpoint may still work, so this does not end the call.
        if let Some(description) = quorate_pki::tls_failure(&status) {
            return Self::NotConnected(description);
        }
        let mut cause = status.source();
        let mut innermost = None;
        let mut connecting = false;
        while let Some(error) = cause {
            if error.is::<tonic::TimeoutExpired>() {
                return Self::Lost("request timed out".to_owned());
            }
            connecting |= error.is::<tonic::ConnectError>();
            innermost = Some(error.to_string());
            cause = error.source();
        }
        match innermost {
            Some(description) if connecting => Self::NotConnected(description),
            // How HTTP/2 reads the first bytes of another protocol, such as a TLS alert.
            Some(description) if description.ends_with("detected: frame with invalid size") => Self::NotConnected(
                "the port does not speak plain-text gRPC; if the cluster uses TLS, give its CA certificate (--tls-ca)"
                    .to_owned(),
            ),
            Some(description) => Self::Lost(description),
            // These codes come from a proxy whose backend is down, or from a reset stream.
            None => match status.code() {
                tonic::Code::Unavailable | tonic::Code::Cancelled | tonic::Code::DeadlineExceeded => {
                    Self::Lost(status.message().to_owned())
                }
                tonic::Code::Unknown if status.message().starts_with("Service was not ready") => {
                    Self::NotConnected(status.message().to_owned())
                }
                _ => Self::Foreign(status),
            },
        }
    }

    /// A description for [`Try`].
    pub(crate) fn description(&self) -> String {
        match self {
            Self::NotConnected(description) => format!("{NOT_CONNECTED}{description}"),
            Self::Lost(description) => description.clone(),
            Self::Api(error) => error.to_string(),
            Self::Foreign(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }
}
