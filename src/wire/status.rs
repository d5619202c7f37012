//! The catalogue of API error reasons and their encoding as gRPC statuses.
//!
//! Servers convert an [`ApiError`] into a [`Status`] with google.rpc details (`ErrorInfo`, `BadRequest`,
//! `RetryInfo`). Clients convert it back with [`ApiError::from_status`].

#[cfg(feature = "state")]
mod rejection;

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    time::Duration,
};

use quorate_model::{Invalid, InvalidList, task::cut};
use tonic::{Code, Status, metadata::MetadataValue};
use tonic_types::{ErrorDetails, StatusExt};

/// The domain of our reasons in `google.rpc.ErrorInfo`.
pub const DOMAIN: &str = "quorate.dev";
/// Maximum message length in bytes.
const MAX_MESSAGE: usize = 1024;
/// Maximum total size of the violations. A status must fit in the 16 KiB of headers that peers accept.
const MAX_VIOLATIONS: usize = 4096;
/// Maximum length of a metadata value in bytes.
const MAX_VALUE: usize = 256;
/// The gRPC header that carries the retry delay in milliseconds (gRPC proposal A6).
const PUSHBACK: &str = "grpc-retry-pushback-ms";

/// The retry policy for an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// Do not retry: the same request would fail again.
    Never,
    /// The client retries automatically with the same request ID.
    ClientSameRequestId,
    /// The caller may retry after reading the current state.
    CallerReReads,
    /// The client retries after the delay that the server specified.
    HonourRetryInfo,
}

/// A row of the catalogue.
struct Rule {
    word: &'static str,
    code: Code,
    retry: Retry,
    exit: u8,
    hints: &'static [&'static str],
}

macro_rules! catalogue {
    ($($(#[$doc:meta])* $name:ident $word:literal $code:ident $retry:ident $exit:literal $hints:expr;)+) => {
        /// Why a call failed. The names are a stable part of the API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $($(#[$doc])* $name,)+
        }

        impl Reason {
            /// All reasons.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            const fn rule(self) -> Rule {
                match self {
                    $(Self::$name => Rule {
                        word: $word,
                        code: Code::$code,
                        retry: Retry::$retry,
                        exit: $exit,
                        hints: &$hints,
                    },)+
                }
            }
        }
    };
}

// Variant, name, gRPC code, retry policy, CLI exit code, hints ({key} is filled in from the metadata).
// A reason with many causes has no hint, because its message says more than one could.
catalogue! {
    /// The cluster has no leader. Nothing was written.
    NoLeader "NO_LEADER" Unavailable ClientSameRequestId 9
        ["retry shortly: an election takes a second or two",
         "quorate cluster status    show which managers are reachable"];
    /// This manager is not the leader. Nothing was written. Metadata: leader, leader_address.
    NotLeader "NOT_LEADER" Unavailable ClientSameRequestId 9 ["try {leader_address} (manager {leader})"];
    /// The manager is shutting down. Nothing was written.
    ShuttingDown "SHUTTING_DOWN" Unavailable ClientSameRequestId 9 ["try another manager"];
    /// The client could not reach any manager.
    Unreachable "UNREACHABLE" Unavailable ClientSameRequestId 9
        ["check the addresses given with --manager (QUORATE_MANAGERS)",
         "quorate cluster status    show which managers are reachable"];
    /// The manager's state is older than the read allows.
    StaleRead "STALE_READ" Unavailable ClientSameRequestId 9
        ["retry: another manager may be more up to date",
         "quorate cluster status    show which managers are behind"];
    /// The job already exists. Metadata: job, stored, changed_by, changed_at.
    JobExists "JOB_EXISTS" AlreadyExists Never 7
        ["quorate job inspect {job}    show the current job", "submit without --etag 0 to replace it"];
    /// The job or task changed since it was read, or an image resolves to a different digest than in the plan.
    /// Metadata: job or task, stored, sent, changed_by, changed_at, image.
    EtagMismatch "ETAG_MISMATCH" Aborted CallerReReads 7
        ["quorate job inspect {job}    show the current job",
         "quorate task inspect {task}    show the current task",
         "retry with the new etag, or omit --etag to skip the check"];
    /// The cluster state changed while the request was being processed.
    StateMoved "STATE_MOVED" Aborted CallerReReads 7
        ["quorate events    show what else is changing the cluster"];
    /// The job spec is invalid. Each violation names its field.
    JobInvalid "JOB_INVALID" InvalidArgument Never 5 [];
    /// The request has a field that this manager does not recognize.
    UnknownField "UNKNOWN_FIELD" InvalidArgument Never 5 ["check the spelling, or upgrade the managers"];
    /// The request ID was already used for a different request.
    RequestIdReused "REQUEST_ID_REUSED" InvalidArgument Never 5 ["use a new request ID for each distinct write"];
    /// The job spec is larger than 1 MiB.
    SpecTooLarge "SPEC_TOO_LARGE" InvalidArgument Never 5 ["move large values from env and args into a volume"];
    /// The page token does not belong to this listing.
    PageTokenInvalid "PAGE_TOKEN_INVALID" InvalidArgument Never 5
        ["restart from the first page and use the same filters for every page"];
    /// The page token has expired.
    PageTokenExpired "PAGE_TOKEN_EXPIRED" Aborted CallerReReads 7
        ["restart from the first page; request pages sooner or increase the page size"];
    /// The changes after this revision are no longer retained. Metadata: oldest.
    RevisionCompacted "REVISION_COMPACTED" OutOfRange CallerReReads 1
        ["restart the watch without a revision to get a new snapshot",
         "the oldest revision to resume from is {oldest}"];
    /// The cluster has not reached this revision. Metadata: revision, applied.
    RevisionInFuture "REVISION_IN_FUTURE" OutOfRange Never 1
        ["check that the revision comes from this cluster, which is at revision {applied}"];
    /// The client read the watch too slowly. Metadata: revision.
    WatchTooSlow "WATCH_TOO_SLOW" ResourceExhausted CallerReReads 1
        ["resume after revision {revision}, and read faster or narrow the filter"];
    /// The manager has reached its limit of open watches.
    TooManyWatches "TOO_MANY_WATCHES" ResourceExhausted HonourRetryInfo 1
        ["try another manager, or share one watch between readers"];
    /// The client read a log or a command's output too slowly.
    ReaderTooSlow "READER_TOO_SLOW" ResourceExhausted CallerReReads 1 ["read faster, or request less output"];
    /// The task is not assigned to a node yet, or has ended. Metadata: task.
    TaskNotRunning "TASK_NOT_RUNNING" FailedPrecondition CallerReReads 1
        ["quorate task inspect {task}    show the task's state and history"];
    /// The task has no log, or its container was removed. Metadata: task.
    LogNotFound "LOG_NOT_FOUND" NotFound CallerReReads 6
        ["quorate task inspect {task}    show the task's state and history"];
    /// The agent on the task's node is not connected to the leader. Metadata: node.
    AgentUnreachable "AGENT_UNREACHABLE" FailedPrecondition CallerReReads 9
        ["quorate node inspect {node}    show when the agent was last seen"];
    /// The command could not be started in the container. Metadata: task.
    ExecFailed "EXEC_FAILED" FailedPrecondition Never 1 ["check the program's path inside the container"];
    /// The path does not exist in the task or the volume.
    FileNotFound "FILE_NOT_FOUND" NotFound Never 6 ["a path starts at the root of the container or volume"];
    /// The upload is not a tar archive, is incomplete, or has an entry outside its destination.
    ArchiveInvalid "ARCHIVE_INVALID" InvalidArgument Never 5 ["tar -tvf FILE    check the archive"];
    /// The node could not read or write the files, for example for lack of space. Metadata: node.
    TransferFailed "TRANSFER_FAILED" FailedPrecondition Never 1 [];
    /// A connection was lost or the leader changed while files were copied.
    TransferInterrupted "TRANSFER_INTERRUPTED" Aborted CallerReReads 9 ["copy again: a transfer does not resume"];
    /// A request argument is invalid.
    ArgumentInvalid "ARGUMENT_INVALID" InvalidArgument Never 5 [];
    /// The job does not exist. Metadata: job.
    JobNotFound "JOB_NOT_FOUND" NotFound Never 6 ["quorate job ls    list all jobs"];
    /// The task does not exist. Metadata: task.
    TaskNotFound "TASK_NOT_FOUND" NotFound Never 6 ["quorate ps --all    list all tasks, including ended ones"];
    /// The node does not exist. Metadata: node.
    NodeNotFound "NODE_NOT_FOUND" NotFound Never 6 ["quorate node ls    list all nodes"];
    /// The manager does not exist. Metadata: name.
    ManagerNotFound "MANAGER_NOT_FOUND" NotFound Never 6 ["quorate cluster members    list all managers"];
    /// Another manager already has this name. Metadata: name.
    ManagerExists "MANAGER_EXISTS" AlreadyExists Never 7
        ["start the new manager with a unique name", "quorate cluster members    list the names in use"];
    /// A manager required for the operation is not responding.
    ManagerUnreachable "MANAGER_UNREACHABLE" FailedPrecondition CallerReReads 9
        ["check that the manager is running and that its Raft address is correct",
         "quorate cluster status    show which managers are reachable"];
    /// The manager's log is too far behind the leader's. Metadata: name, behind.
    ManagerLags "MANAGER_LAGS" FailedPrecondition CallerReReads 9
        ["retry after the manager has caught up", "quorate cluster members    show replication progress"];
    /// The clock of the manager being added or promoted differs too much from the others. Metadata: name, offset.
    ClockOff "CLOCK_OFF" FailedPrecondition CallerReReads 1
        ["synchronize that machine's clock with NTP (see timedatectl), then retry"];
    /// The manager does not support the cluster version. Metadata: name, needs.
    ManagerTooOld "MANAGER_TOO_OLD" FailedPrecondition CallerReReads 1
        ["upgrade that manager, then retry", "quorate raft status    show the cluster version"];
    /// The manager is not a voter. Metadata: name.
    NotAVoter "NOT_A_VOTER" FailedPrecondition CallerReReads 1
        ["quorate cluster promote {name}    make it a voter first"];
    /// The change would leave the cluster without a voter.
    LastVoter "LAST_VOTER" FailedPrecondition CallerReReads 1
        ["quorate cluster add HOST:PORT    add another manager first"];
    /// Too few of the remaining voters are reachable and up to date. Metadata: silent.
    QuorumWouldBeLost "QUORUM_WOULD_BE_LOST" FailedPrecondition CallerReReads 1
        ["start, remove or replace the unreachable managers",
         "quorate cluster status    show which managers are reachable"];
    /// The change would leave an even number of voters. Metadata: before, after.
    EvenVoters "EVEN_VOTERS" FailedPrecondition Never 1
        ["specify two managers, or replace one: quorate cluster replace OLD NEW",
         "use --allow-even to proceed anyway"];
    /// A job of a different type already has this name. Metadata: job.
    JobTypeChanged "JOB_TYPE_CHANGED" FailedPrecondition Never 7
        ["use a different job name", "quorate stop --purge {job}    purge the existing job first"];
    /// The job is being purged. Metadata: job.
    JobPurging "JOB_PURGING" FailedPrecondition CallerReReads 7
        ["quorate ps {job} -a    list the remaining tasks"];
    /// Only services can be scaled. Metadata: job.
    NotScalable "NOT_SCALABLE" FailedPrecondition Never 5 ["set parallelism in the job file and submit it again"];
    /// Another live agent already uses this node name. Metadata: node.
    NodeNameTaken "NODE_NAME_TAKEN" AlreadyExists Never 7
        ["give this agent a unique node name", "quorate node inspect {node}    show the node that has this name"];
    /// A machine runs a release before the floor, or some managers do not support the request. Metadata: needs, version.
    ClusterTooOld "CLUSTER_TOO_OLD" FailedPrecondition CallerReReads 1
        ["upgrade the machines as the message says, then retry; the cluster version advances automatically",
         "quorate raft status    show which managers need upgrading"];
    /// The peer belongs to a different cluster. Metadata: cluster.
    WrongCluster "WRONG_CLUSTER" FailedPrecondition Never 1
        ["check the configured manager addresses",
         "to move an agent to another cluster, start it with an empty data directory"];
    /// The node information that an agent reported is invalid. Sent only to agents.
    InvalidFacts "INVALID_FACTS" InvalidArgument Never 5
        ["fix the name, labels or resources in the agent's configuration"];
    /// An agent's status batch is too large for one write. Sent only to agents.
    BatchTooLarge "BATCH_TOO_LARGE" InvalidArgument Never 1
        ["upgrade the agent if its version differs from the managers'"];
    /// The deployment, job version, secret, config, token or policy does not exist.
    ResourceNotFound "RESOURCE_NOT_FOUND" NotFound Never 6 [];
    /// An object of this kind already has the name.
    ResourceExists "RESOURCE_EXISTS" AlreadyExists Never 7 [];
    /// Another object still uses this one.
    ResourceInUse "RESOURCE_IN_USE" FailedPrecondition CallerReReads 7
        ["change or remove the objects that use it first"];
    /// The object's current state does not allow the operation.
    WrongState "WRONG_STATE" FailedPrecondition CallerReReads 7 [];
    /// The cluster could not keep the promise of `survive: node-loss`. Nothing was changed.
    PromiseUnmet "PROMISE_UNMET" FailedPrecondition CallerReReads 5
        ["close the gaps above, or exempt a service with `survive: none`"];
    /// The write would raise a namespace's usage above its quota. Nothing was changed.
    QuotaExceeded "QUOTA_EXCEEDED" ResourceExhausted CallerReReads 1
        ["quorate quota inspect {namespace}    show which jobs use the quota",
         "reserve less, stop another job, or ask an administrator to raise the quota"];
    /// The credentials are missing, wrong, expired or revoked.
    Unauthenticated "UNAUTHENTICATED" Unauthenticated Never 8
        ["quorate auth login    log in with a valid token"];
    /// The manager does not have the cluster's encryption key.
    KeyringLocked "KEYRING_LOCKED" FailedPrecondition Never 1 ["quorate cluster unlock    supply the unlock key"];
    /// A secret would cross the network in plain text.
    EncryptionRequired "ENCRYPTION_REQUIRED" FailedPrecondition Never 1 ["move the cluster to mTLS first"];
    /// The unlock key is malformed, outdated or from another cluster.
    WrongUnlockKey "WRONG_UNLOCK_KEY" InvalidArgument Never 5 ["check the key for typing errors"];
    /// The caller is not allowed to perform this operation. Metadata: verb, resource, namespace, permissions.
    PermissionDenied "PERMISSION_DENIED" PermissionDenied Never 8
        ["quorate auth whoami    show your identity and policies"];
    /// The manager is overloaded, or the caller exceeded its rate limit. Nothing was written.
    Overloaded "OVERLOADED" ResourceExhausted HonourRetryInfo 9
        ["nothing was written; a longer --timeout lets the client retry for longer"];
    /// The outcome is unknown: the write may still be committed. Metadata: request_id.
    CommitTimeout "COMMIT_TIMEOUT" DeadlineExceeded ClientSameRequestId 9
        ["the write may still be committed; retry safely with --request-id {request_id}",
         "quorate cluster status    check whether the cluster has a quorum"];
    /// The read timed out.
    ReadTimeout "READ_TIMEOUT" DeadlineExceeded ClientSameRequestId 9
        ["use --consistency stale to read without a quorum",
         "quorate cluster status    check whether the cluster has a quorum"];
    /// The manager does not support this method or compression format.
    Unsupported "UNSUPPORTED" Unimplemented Never 1 ["upgrade the manager if it is older than this client"];
    /// An internal error, caused by a bug in Quorate.
    Internal "INTERNAL" Internal Never 1
        ["please report this bug and include the log of the manager that responded"];
}

impl Reason {
    /// The value of `ErrorInfo.reason`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.rule().word
    }

    /// Parses `ErrorInfo.reason`.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.as_str() == word)
    }

    /// Its gRPC code.
    #[must_use]
    pub const fn code(self) -> Code {
        self.rule().code
    }

    /// The retry policy.
    #[must_use]
    pub const fn retry(self) -> Retry {
        self.rule().retry
    }

    /// Exit code of the command line.
    #[must_use]
    pub const fn exit_code(self) -> u8 {
        self.rule().exit
    }

    /// Infers the reason for a status from a proxy, from tonic, or from a newer manager.
    fn of_code(code: Code) -> Self {
        match code {
            Code::Unavailable => Self::Unreachable,
            Code::DeadlineExceeded | Code::Cancelled => Self::CommitTimeout,
            Code::InvalidArgument | Code::OutOfRange => Self::ArgumentInvalid,
            Code::ResourceExhausted => Self::Overloaded,
            Code::Aborted | Code::FailedPrecondition | Code::NotFound | Code::AlreadyExists => {
                Self::StateMoved
            }
            Code::PermissionDenied | Code::Unauthenticated => Self::PermissionDenied,
            Code::Unimplemented => Self::Unsupported,
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => Self::Internal,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// An API error, as used by both servers and clients.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The machine-readable cause.
    pub reason: Reason,
    /// A one-sentence, human-readable description.
    pub message: String,
    /// For programs and hints: names, revisions, addresses.
    pub metadata: BTreeMap<String, String>,
    /// The invalid fields.
    pub violations: InvalidList,
    /// How long to wait before retrying.
    pub retry_after: Option<Duration>,
}

impl ApiError {
    /// An error without details.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
            metadata: BTreeMap::new(),
            violations: InvalidList::default(),
            retry_after: None,
        }
    }

    /// Adds a metadata entry.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl fmt::Display) -> Self {
        self.metadata.insert(key.to_owned(), value.to_string());
        self
    }

    /// Sets the retry delay.
    #[must_use]
    pub fn after(mut self, wait: Duration) -> Self {
        self.retry_after = Some(wait);
        self
    }

    /// A validation error that lists every invalid field.
    #[must_use]
    pub fn invalid(reason: Reason, what: &str, violations: InvalidList) -> Self {
        let message = match violations.0.as_slice() {
            [] => format!("{what} is not valid"),
            [one] => format!("{what} is not valid: {one}"),
            [first, rest @ ..] => format!("{what} is not valid: {first} (and {} more)", rest.len()),
        };
        Self { violations, ..Self::new(reason, message) }
    }

    /// At most two lines that say what to do.
    #[must_use]
    pub fn hints(&self) -> Vec<String> {
        self.reason.rule().hints.iter().filter_map(|hint| fill(hint, &self.metadata)).collect()
    }

    /// Whether the status came from a manager rather than a proxy or the transport.
    #[must_use]
    pub fn is_ours(status: &Status) -> bool {
        status.get_error_details().error_info().is_some_and(|info| info.domain == DOMAIN)
    }

    /// Reads a status; one without our details gets the reason that its code suggests.
    #[must_use]
    pub fn from_status(status: &Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN);
        let known = info.and_then(|info| Reason::from_word(&info.reason));
        let reason = known.unwrap_or_else(|| Reason::of_code(status.code()));
        let mut metadata: BTreeMap<String, String> =
            info.map(|info| info.metadata.clone().into_iter().collect()).unwrap_or_default();
        if let (None, Some(info)) = (known, info) {
            metadata.insert("reason".to_owned(), info.reason.clone());
        }
        let violations = details.bad_request().map(|bad| {
            bad.field_violations
                .iter()
                .map(|v| Invalid::new(v.field.as_str(), v.description.as_str()))
                .collect()
        });
        Self {
            reason,
            message: status.message().to_owned(),
            metadata,
            violations: InvalidList(violations.unwrap_or_default()),
            retry_after: details.retry_info().and_then(|info| info.retry_delay),
        }
    }
}

/// Fills in the hint's `{key}` placeholders. Returns `None` if a key is missing.
fn fill(hint: &str, metadata: &BTreeMap<String, String>) -> Option<String> {
    let mut out = String::new();
    let mut rest = hint;
    while let Some((before, after)) = rest.split_once('{') {
        let (key, after) = after.split_once('}')?;
        out.push_str(before);
        out.push_str(metadata.get(key)?);
        rest = after;
    }
    out.push_str(rest);
    Some(out)
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let metadata: HashMap<String, String> =
            error.metadata.iter().map(|(k, v)| (k.clone(), cut(v, MAX_VALUE).to_owned())).collect();
        let mut details = ErrorDetails::with_error_info(error.reason.as_str(), DOMAIN, metadata);
        for one in bounded(&error.violations) {
            details.add_bad_request_violation(one.path, one.reason);
        }
        if error.retry_after.is_some() {
            details.set_retry_info(error.retry_after);
        }
        let message = cut(&error.message, MAX_MESSAGE);
        if error.reason == Reason::QuotaExceeded {
            details.add_quota_failure_violation("namespace", message);
        }
        let mut status = Self::with_error_details(error.reason.code(), message, details);
        if let Some(wait) = error.retry_after {
            let millis = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            status.metadata_mut().insert(PUSHBACK, MetadataValue::from(millis));
        }
        status
    }
}

/// Truncates the violations to fit in a status, appending a count of those omitted.
fn bounded(list: &InvalidList) -> Vec<Invalid> {
    let mut out = Vec::new();
    let mut bytes = 0;
    for (i, one) in list.0.iter().enumerate() {
        let one = Invalid::new(cut(&one.path, MAX_VALUE), cut(&one.reason, MAX_MESSAGE));
        bytes += one.path.len() + one.reason.len();
        if bytes > MAX_VIOLATIONS {
            out.push(Invalid::new("", format!("and {} more", list.0.len() - i)));
            break;
        }
        out.push(one);
    }
    out
}

/// The key of the metadata that lists all permissions that a caller lacks, each as `VERB RESOURCE`.
const PERMISSIONS: &str = "permissions";

/// All permissions that a refused caller lacks, each as `VERB RESOURCE`.
pub fn missing_permissions(error: &ApiError) -> impl Iterator<Item = &str> {
    error.metadata.get(PERMISSIONS).into_iter().flat_map(|list| list.split(','))
}

/// Replaces what [`missing_permissions`] returns, unless there are none.
#[must_use]
pub fn with_missing_permissions(error: ApiError, permissions: impl IntoIterator<Item = String>) -> ApiError {
    let list = Vec::from_iter(permissions).join(",");
    if list.is_empty() { error } else { error.with(PERMISSIONS, list) }
}

#[cfg(test)]
mod tests;
