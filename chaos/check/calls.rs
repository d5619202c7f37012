//! The record of one call in a history.

use serde::{Deserialize, Serialize};

/// What is known of a call's effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// Acknowledged: it took effect, once.
    Ok,
    /// Refused: it took no effect.
    Fail,
    /// No definite response: it may have taken effect, or may still.
    Unknown,
}

impl Outcome {
    /// Combines the outcomes of two attempts of one request. One acknowledgement is enough.
    pub fn with(self, again: Self) -> Self {
        match (self, again) {
            (Self::Ok, _) | (_, Self::Ok) => Self::Ok,
            (Self::Fail, Self::Fail) => Self::Fail,
            _ => Self::Unknown,
        }
    }
}

/// The operation of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// Create a job that does not exist yet.
    Create,
    /// Stop and purge a job.
    Delete,
}

/// One call as its client saw it, all tries together. Times are microseconds since the start of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// Number in the history.
    pub id: u64,
    /// The client's name.
    pub client: String,
    /// The operation.
    pub op: Op,
    /// The job's name.
    pub key: String,
    /// The same for all attempts.
    pub request_id: String,
    /// Start of the first attempt.
    pub invoke: u64,
    /// Time of the last response.
    #[serde(rename = "return")]
    pub returned: u64,
    /// What is known of its effect.
    pub outcome: Outcome,
    /// Revision of the write, when it was acknowledged.
    pub revision: Option<u64>,
    /// Who acknowledged or refused it.
    pub manager: Option<String>,
    /// The last error.
    pub error: Option<String>,
}
