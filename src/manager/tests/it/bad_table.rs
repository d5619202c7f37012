//! Bad input by call. A listed call needs every kind of row; `access::bad_fields` covers all other calls.

use quorate_methods::{METHODS, Method};
use quorate_wire::{
    api as pb,
    json::Encoded,
    status::{ApiError, Reason, Reason as R},
};
use tonic::{Request, client::Grpc};

use self::Bad::{Conflicting, Missing, Oversized, Unknown, Wrong};
use crate::{
    cluster::{Cluster, channel, until},
    writes::{apply, service},
};

/// What is bad about a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bad {
    /// A required field is absent.
    Missing,
    /// A value that breaks its rule.
    Wrong,
    /// A value beyond its bound.
    Oversized,
    /// A name that does not exist.
    Unknown,
    /// Mutually exclusive fields, or a conflict with existing state.
    Conflicting,
}

const ALL: [Bad; 5] = [Missing, Wrong, Oversized, Unknown, Conflicting];

/// Call, what is bad, the request as JSON, the error's reason and its first field ("" = it names none).
///
/// Words in capitals stand for a legal job (SPEC), one that is larger than a job may be (HUGE), five thousand letters
/// (LONG), ten thousand arguments (MANY), and the token of another list's second page (TOKEN). Job `web` is there, written with the request id `used`; its task has
/// no node.
type Row = (&'static str, Bad, &'static str, Reason, &'static str);

#[rustfmt::skip]
const JOBS: &[Row] = &[
    ("JobService/ApplyJob", Missing, "{}", R::JobInvalid, "name"),
    ("JobService/ApplyJob", Wrong, r#"{"spec": SPEC, "etag": "8"}"#, R::ArgumentInvalid, "etag"),
    ("JobService/ApplyJob", Wrong, r#"{"spec": SPEC, "requestId": "two words"}"#, R::ArgumentInvalid, "request_id"),
    ("JobService/ApplyJob", Wrong, r#"{"spec": SPEC, "updateMask": "colour"}"#, R::ArgumentInvalid, "update_mask.paths[0]"),
    ("JobService/ApplyJob", Oversized, r#"{"spec": SPEC, "requestId": "LONG"}"#, R::ArgumentInvalid, "request_id"),
    ("JobService/ApplyJob", Oversized, r#"{"spec": HUGE}"#, R::SpecTooLarge, ""),
    ("JobService/ApplyJob", Unknown, r#"{"spec": {"name": "gone"}, "updateMask": "priority"}"#, R::JobNotFound, ""),
    ("JobService/ApplyJob", Conflicting, r#"{"spec": SPEC, "etag": "0"}"#, R::JobExists, ""),
    ("JobService/ApplyJob", Conflicting, r#"{"spec": SPEC, "requestId": "used"}"#, R::RequestIdReused, ""),
    ("JobService/GetJob", Missing, "{}", R::ArgumentInvalid, "name"),
    ("JobService/GetJob", Wrong, r#"{"name": "A B"}"#, R::ArgumentInvalid, "name"),
    ("JobService/GetJob", Oversized, r#"{"name": "LONG"}"#, R::ArgumentInvalid, "name"),
    ("JobService/GetJob", Unknown, r#"{"name": "gone"}"#, R::JobNotFound, ""),
    ("JobService/GetJob", Conflicting, r#"{"name": "web", "read": {"consistency": "CONSISTENCY_BOUNDED"}}"#, R::ArgumentInvalid, "read.consistency"),
    ("JobService/ListJobs", Wrong, r#"{"selector": "=x"}"#, R::ArgumentInvalid, "selector"),
    ("JobService/ListJobs", Wrong, r#"{"pageToken": "rubbish"}"#, R::PageTokenInvalid, ""),
    ("JobService/ListJobs", Oversized, r#"{"selector": "LONG"}"#, R::ArgumentInvalid, "selector"),
    ("JobService/ListJobs", Oversized, r#"{"pageToken": "LONG"}"#, R::PageTokenInvalid, ""),
    ("JobService/ListJobs", Conflicting, r#"{"selector": "a=b", "pageToken": "TOKEN"}"#, R::PageTokenInvalid, ""),
    ("JobService/PlanJob", Missing, "{}", R::JobInvalid, "name"),
    ("JobService/PlanJob", Wrong, r#"{"spec": SPEC, "read": {"maxStaleness": "-1s"}}"#, R::ArgumentInvalid, "read.max_staleness"),
    ("JobService/PlanJob", Oversized, r#"{"spec": HUGE}"#, R::SpecTooLarge, ""),
    ("JobService/PlanJob", Unknown, r#"{"spec": {"name": "gone"}, "updateMask": "priority"}"#, R::JobNotFound, ""),
    ("JobService/PlanJob", Conflicting, r#"{"spec": SPEC, "read": {"consistency": "CONSISTENCY_BOUNDED"}}"#, R::ArgumentInvalid, "read.consistency"),
    ("JobService/ScaleJob", Missing, "{}", R::ArgumentInvalid, "name"),
    ("JobService/ScaleJob", Wrong, r#"{"name": "web", "etag": "8"}"#, R::ArgumentInvalid, "etag"),
    ("JobService/ScaleJob", Oversized, r#"{"name": "web", "replicas": 4294967295}"#, R::JobInvalid, "replicas"),
    ("JobService/ScaleJob", Unknown, r#"{"name": "gone"}"#, R::JobNotFound, ""),
    ("JobService/ScaleJob", Conflicting, r#"{"name": "web", "etag": "W/\"1\""}"#, R::EtagMismatch, ""),
    ("JobService/ScaleJob", Conflicting, r#"{"name": "web", "requestId": "used"}"#, R::RequestIdReused, ""),
    ("JobService/DeleteJob", Missing, "{}", R::ArgumentInvalid, "name"),
    ("JobService/DeleteJob", Wrong, r#"{"name": "web", "etag": "rubbish"}"#, R::ArgumentInvalid, "etag"),
    ("JobService/DeleteJob", Oversized, r#"{"name": "LONG"}"#, R::ArgumentInvalid, "name"),
    ("JobService/DeleteJob", Unknown, r#"{"name": "gone"}"#, R::JobNotFound, ""),
    ("JobService/DeleteJob", Conflicting, r#"{"name": "web", "etag": "W/\"1\""}"#, R::EtagMismatch, ""),
    ("JobService/DeleteJob", Conflicting, r#"{"name": "web", "requestId": "used"}"#, R::RequestIdReused, ""),
];

#[rustfmt::skip]
const TASKS: &[Row] = &[
    ("TaskService/GetTask", Missing, "{}", R::ArgumentInvalid, "task"),
    ("TaskService/GetTask", Wrong, r#"{"id": "web[x]"}"#, R::ArgumentInvalid, "task"),
    ("TaskService/GetTask", Oversized, r#"{"id": "LONG"}"#, R::ArgumentInvalid, "task"),
    ("TaskService/GetTask", Unknown, r#"{"id": "t999"}"#, R::TaskNotFound, ""),
    ("TaskService/GetTask", Conflicting, r#"{"id": "t0", "read": {"consistency": "CONSISTENCY_BOUNDED"}}"#, R::ArgumentInvalid, "read.consistency"),
    ("TaskService/ListTasks", Wrong, r#"{"selector": "a in"}"#, R::ArgumentInvalid, "selector"),
    ("TaskService/ListTasks", Oversized, r#"{"selector": "LONG"}"#, R::ArgumentInvalid, "selector"),
    ("TaskService/ListTasks", Unknown, r#"{"job": "gone"}"#, R::JobNotFound, ""),
    ("TaskService/ListTasks", Unknown, r#"{"node": "gone"}"#, R::NodeNotFound, ""),
    ("TaskService/ListTasks", Conflicting, r#"{"states": ["TASK_STATE_FAILED"]}"#, R::ArgumentInvalid, "states[0]"),
    ("TaskService/ListTasks", Conflicting, r#"{"pageToken": "TOKEN"}"#, R::PageTokenInvalid, ""),
    ("TaskService/StopTask", Missing, "{}", R::ArgumentInvalid, "task"),
    ("TaskService/StopTask", Wrong, r#"{"id": "t0", "requestId": "a b"}"#, R::ArgumentInvalid, "request_id"),
    ("TaskService/StopTask", Oversized, r#"{"id": "t0", "requestId": "LONG"}"#, R::ArgumentInvalid, "request_id"),
    ("TaskService/StopTask", Unknown, r#"{"id": "t999"}"#, R::TaskNotFound, ""),
    ("TaskService/StopTask", Conflicting, r#"{"id": "t0", "requestId": "used"}"#, R::RequestIdReused, ""),
    ("TaskService/RestartTask", Missing, "{}", R::ArgumentInvalid, "task"),
    ("TaskService/RestartTask", Wrong, r#"{"id": "t0", "requestId": "a b"}"#, R::ArgumentInvalid, "request_id"),
    ("TaskService/RestartTask", Oversized, r#"{"id": "t0", "requestId": "LONG"}"#, R::ArgumentInvalid, "request_id"),
    ("TaskService/RestartTask", Unknown, r#"{"id": "t999"}"#, R::TaskNotFound, ""),
    ("TaskService/RestartTask", Conflicting, r#"{"id": "t0"}"#, R::TaskNotRunning, ""),
    ("TaskService/RestartTask", Conflicting, r#"{"id": "t0", "requestId": "used"}"#, R::RequestIdReused, ""),
    ("TaskService/SignalTask", Missing, r#"{"id": "t0", "signal": "HUP"}"#, R::ArgumentInvalid, "request_id"),
    ("TaskService/SignalTask", Wrong, r#"{"id": "t0", "signal": "NO", "requestId": "s"}"#, R::ArgumentInvalid, "signal"),
    ("TaskService/SignalTask", Oversized, r#"{"id": "t0", "signal": "HUP", "requestId": "LONG"}"#, R::ArgumentInvalid, "request_id"),
    ("TaskService/SignalTask", Unknown, r#"{"id": "t999", "signal": "HUP", "requestId": "s"}"#, R::TaskNotFound, ""),
    ("TaskService/SignalTask", Conflicting, r#"{"id": "t0", "signal": "HUP", "requestId": "s"}"#, R::TaskNotRunning, ""),
    ("TaskService/ReadLogs", Missing, "{}", R::ArgumentInvalid, "task"),
    ("TaskService/ReadLogs", Wrong, r#"{"task": "web[x]"}"#, R::ArgumentInvalid, "task"),
    ("TaskService/ReadLogs", Oversized, r#"{"task": "t0", "resume": [{"task": "t0", "cursor": "LONG"}]}"#, R::ArgumentInvalid, "resume[0].cursor"),
    ("TaskService/ReadLogs", Unknown, r#"{"task": "t999"}"#, R::TaskNotFound, ""),
    ("TaskService/ReadLogs", Unknown, r#"{"job": "gone"}"#, R::JobNotFound, ""),
    ("TaskService/ReadLogs", Conflicting, r#"{"task": "t0", "job": "web"}"#, R::ArgumentInvalid, "job"),
    ("TaskService/ReadLogs", Conflicting, r#"{"task": "t0", "previous": true, "follow": true}"#, R::ArgumentInvalid, "previous"),
    ("TaskService/ReadLogs", Conflicting, r#"{"task": "t0"}"#, R::TaskNotRunning, ""),
    ("TaskService/Attach", Missing, "{}", R::ArgumentInvalid, "body"),
    ("TaskService/Attach", Wrong, r#"{"start": {"job": "Web"}}"#, R::ArgumentInvalid, "start.job"),
    ("TaskService/Attach", Oversized, r#"{"start": {"job": "LONG"}}"#, R::ArgumentInvalid, "start.job"),
    ("TaskService/Attach", Unknown, r#"{"start": {"job": "gone"}}"#, R::JobNotFound, ""),
    ("TaskService/Attach", Conflicting, r#"{"start": {"job": "web"}}"#, R::WrongState, ""),
    ("TaskService/ForwardPort", Missing, "{}", R::ArgumentInvalid, "body"),
    ("TaskService/ForwardPort", Wrong, r#"{"start": {"task": "web[x]", "port": 80}}"#, R::ArgumentInvalid, "task"),
    ("TaskService/ForwardPort", Oversized, r#"{"start": {"task": "t0", "port": 65536}}"#, R::ArgumentInvalid, "start.port"),
    ("TaskService/ForwardPort", Unknown, r#"{"start": {"task": "t999", "port": 80}}"#, R::TaskNotFound, ""),
    ("TaskService/ForwardPort", Conflicting, r#"{"start": {"task": "t0", "port": 80}}"#, R::TaskNotRunning, ""),
    ("TaskService/Exec", Missing, "{}", R::ArgumentInvalid, "body"),
    ("TaskService/Exec", Wrong, r#"{"start": {"task": "web[x]", "command": ["sh"]}}"#, R::ArgumentInvalid, "task"),
    ("TaskService/Exec", Oversized, r#"{"start": {"task": "t0", "command": [MANY]}}"#, R::ArgumentInvalid, "start.command"),
    ("TaskService/Exec", Unknown, r#"{"start": {"task": "t999", "command": ["sh"]}}"#, R::TaskNotFound, ""),
    ("TaskService/Exec", Conflicting, r#"{"start": {"task": "t0", "command": ["sh"]}}"#, R::TaskNotRunning, ""),
];

#[rustfmt::skip]
const OTHERS: &[Row] = &[
    ("StackService/TakeOverStack", Missing, r#"{"spec": {"name": "shop"}}"#, R::ArgumentInvalid, "step"),
    ("StackService/TakeOverStack", Wrong, r#"{"spec": {"name": "Not a name"}}"#, R::ArgumentInvalid, "spec.name"),
    ("StackService/TakeOverStack", Oversized, r#"{"spec": {"name": "shop"}, "step": "TAKEOVER_STEP_FINISH", "node": "LONG"}"#, R::ArgumentInvalid, "node"),
    ("StackService/TakeOverStack", Conflicting, r#"{"spec": {"name": "shop", "jobs": [{"name": "web", "namespace": "other"}]}}"#, R::ArgumentInvalid, "jobs[0].namespace"),
    ("StackService/TakeOverStack", Unknown, r#"{"spec": {"name": "shop"}, "step": "TAKEOVER_STEP_FINISH", "node": "gone"}"#, R::NodeNotFound, ""),
    ("TransferService/DownloadFiles", Missing, "{}", R::ArgumentInvalid, "source"),
    ("TransferService/DownloadFiles", Wrong, r#"{"source": {"dockerVolume": "/etc"}}"#, R::ArgumentInvalid, "source.docker_volume"),
    ("TransferService/DownloadFiles", Oversized, r#"{"source": {"task": "t0", "path": "LONG"}}"#, R::ArgumentInvalid, "source.path"),
    ("TransferService/DownloadFiles", Unknown, r#"{"source": {"volume": "gone"}}"#, R::ResourceNotFound, ""),
    ("TransferService/DownloadFiles", Unknown, r#"{"source": {"dockerVolume": "a", "node": "gone"}}"#, R::NodeNotFound, ""),
    ("TransferService/DownloadFiles", Conflicting, r#"{"source": {"task": "t0", "volume": "a"}}"#, R::ArgumentInvalid, "source"),
    ("TransferService/DownloadFiles", Conflicting, r#"{"source": {"task": "t0"}}"#, R::TaskNotRunning, ""),
    ("TransferService/UploadFiles", Missing, "{}", R::ArgumentInvalid, "body"),
    ("TransferService/UploadFiles", Wrong, r#"{"start": {"destination": {"dockerVolume": "a"}}}"#, R::ArgumentInvalid, "start.destination.docker_volume"),
    ("TransferService/UploadFiles", Oversized, r#"{"start": {"destination": {"volume": "LONG"}}}"#, R::ArgumentInvalid, "start.destination.volume"),
    ("TransferService/UploadFiles", Unknown, r#"{"start": {"destination": {"task": "t999"}}}"#, R::TaskNotFound, ""),
    ("TransferService/UploadFiles", Conflicting, r#"{"start": {"destination": {"task": "t0"}, "wholeVolume": true}}"#, R::ArgumentInvalid, "start.whole_volume"),
    ("NodeService/GetNode", Missing, "{}", R::ArgumentInvalid, "name"),
    ("NodeService/GetNode", Wrong, r#"{"name": "A B"}"#, R::ArgumentInvalid, "name"),
    ("NodeService/GetNode", Oversized, r#"{"name": "LONG"}"#, R::ArgumentInvalid, "name"),
    ("NodeService/GetNode", Unknown, r#"{"name": "gone"}"#, R::NodeNotFound, ""),
    ("NodeService/GetNode", Conflicting, r#"{"name": "n1", "read": {"consistency": "CONSISTENCY_BOUNDED"}}"#, R::ArgumentInvalid, "read.consistency"),
    ("NodeService/ListNodes", Wrong, r#"{"selector": "a in"}"#, R::ArgumentInvalid, "selector"),
    ("NodeService/ListNodes", Oversized, r#"{"selector": "LONG"}"#, R::ArgumentInvalid, "selector"),
    ("NodeService/ListNodes", Conflicting, r#"{"pageToken": "TOKEN"}"#, R::PageTokenInvalid, ""),
    ("NodeService/ListUsage", Wrong, r#"{"node": "A B"}"#, R::ArgumentInvalid, "node"),
    ("NodeService/ListUsage", Oversized, r#"{"node": "LONG"}"#, R::ArgumentInvalid, "node"),
    ("NodeService/ListUsage", Unknown, r#"{"node": "gone"}"#, R::NodeNotFound, ""),
    ("ClusterService/ListManagers", Wrong, r#"{"read": {"maxStaleness": "-1s"}}"#, R::ArgumentInvalid, "read.max_staleness"),
    ("ClusterService/ListManagers", Oversized, r#"{"read": {"sessionToken": "LONG"}}"#, R::ArgumentInvalid, "read.session_token"),
    ("ClusterService/ListManagers", Conflicting, r#"{"read": {"consistency": "CONSISTENCY_BOUNDED"}}"#, R::ArgumentInvalid, "read.consistency"),
    ("ClusterService/AddManager", Missing, "{}", R::ArgumentInvalid, "address"),
    ("ClusterService/AddManager", Wrong, r#"{"address": "nowhere"}"#, R::ArgumentInvalid, "address"),
    ("ClusterService/AddManager", Oversized, r#"{"address": "LONG"}"#, R::ArgumentInvalid, "address"),
    ("ClusterService/AddManager", Unknown, r#"{"address": "127.0.0.1:1"}"#, R::ManagerUnreachable, ""),
    ("ClusterService/AddManager", Conflicting, r#"{"address": "127.0.0.1:1", "requestId": "used"}"#, R::RequestIdReused, ""),
    ("ClusterService/SetManagerRole", Missing, r#"{"names": ["m1"]}"#, R::ArgumentInvalid, "role"),
    ("ClusterService/SetManagerRole", Wrong, r#"{"names": ["A B"], "role": "MANAGER_ROLE_VOTER"}"#, R::ArgumentInvalid, "names[0]"),
    ("ClusterService/SetManagerRole", Oversized, r#"{"names": ["m1", "LONG"], "role": "MANAGER_ROLE_VOTER"}"#, R::ArgumentInvalid, "names[1]"),
    ("ClusterService/SetManagerRole", Unknown, r#"{"names": ["gone"], "role": "MANAGER_ROLE_VOTER"}"#, R::ManagerNotFound, ""),
    ("ClusterService/SetManagerRole", Conflicting, r#"{"names": ["m1"], "role": "MANAGER_ROLE_LEARNER"}"#, R::LastVoter, ""),
    ("ClusterService/RemoveManagers", Missing, "{}", R::ArgumentInvalid, "names"),
    ("ClusterService/RemoveManagers", Wrong, r#"{"names": ["A B"]}"#, R::ArgumentInvalid, "names[0]"),
    ("ClusterService/RemoveManagers", Oversized, r#"{"names": ["LONG"]}"#, R::ArgumentInvalid, "names[0]"),
    ("ClusterService/RemoveManagers", Unknown, r#"{"names": ["gone"]}"#, R::ManagerNotFound, ""),
    ("ClusterService/RemoveManagers", Conflicting, r#"{"names": ["m1"]}"#, R::LastVoter, ""),
    ("ClusterService/ReplaceManager", Missing, r#"{"name": "m1"}"#, R::ArgumentInvalid, "replacement"),
    ("ClusterService/ReplaceManager", Wrong, r#"{"name": "m1", "replacement": "no:port"}"#, R::ArgumentInvalid, "replacement"),
    ("ClusterService/ReplaceManager", Oversized, r#"{"name": "LONG"}"#, R::ArgumentInvalid, "name"),
    ("ClusterService/ReplaceManager", Unknown, r#"{"name": "gone", "replacement": "127.0.0.1:1"}"#, R::ManagerNotFound, ""),
    ("ClusterService/ReplaceManager", Conflicting, r#"{"name": "m1", "replacement": "m1"}"#, R::StateMoved, ""),
    ("ClusterService/TransferLeadership", Wrong, r#"{"name": "A B"}"#, R::ArgumentInvalid, "name"),
    ("ClusterService/TransferLeadership", Oversized, r#"{"name": "LONG"}"#, R::ArgumentInvalid, "name"),
    ("ClusterService/TransferLeadership", Unknown, r#"{"name": "gone"}"#, R::ManagerNotFound, ""),
    ("ClusterService/TransferLeadership", Conflicting, r#"{"requestId": "used"}"#, R::RequestIdReused, ""),
    ("SnapshotService/SaveSnapshot", Wrong, r#"{"read": {"maxStaleness": "-1s"}}"#, R::ArgumentInvalid, "read.max_staleness"),
    ("SnapshotService/SaveSnapshot", Oversized, r#"{"read": {"sessionToken": "LONG"}}"#, R::ArgumentInvalid, "read.session_token"),
    ("SnapshotService/SaveSnapshot", Conflicting, r#"{"read": {"consistency": "CONSISTENCY_BOUNDED"}}"#, R::ArgumentInvalid, "read.consistency"),
    ("RaftService/ListLogEntries", Wrong, r#"{"firstIndex": "-1"}"#, R::ArgumentInvalid, "firstIndex"),
    ("RaftService/ListStateDigests", Wrong, r#"{"revision": "x"}"#, R::ArgumentInvalid, "revision"),
    ("WatchService/Watch", Wrong, r#"{"job": "No Name"}"#, R::ArgumentInvalid, "job"),
    ("WatchService/Watch", Oversized, r#"{"selector": "LONG"}"#, R::ArgumentInvalid, "selector"),
    ("WatchService/Watch", Unknown, r#"{"startRevision": "1099511627776"}"#, R::RevisionInFuture, ""),
];

/// Combinations that cannot occur, with the reason.
#[rustfmt::skip]
const NONE: &[(&str, Bad, &str)] = &[
    ("JobService/ListJobs", Missing, "nothing is required"),
    ("JobService/ListJobs", Unknown, "a namespace without jobs has an empty list"),
    ("TaskService/ListTasks", Missing, "nothing is required"),
    ("NodeService/ListNodes", Missing, "nothing is required"),
    ("NodeService/ListNodes", Unknown, "it names nothing"),
    ("NodeService/ListUsage", Missing, "nothing is required"),
    ("NodeService/ListUsage", Conflicting, "it has one field"),
    ("ClusterService/ListManagers", Missing, "nothing is required"),
    ("ClusterService/ListManagers", Unknown, "it names nothing"),
    ("ClusterService/GetClusterStatus", Missing, "it has no fields"),
    ("ClusterService/GetClusterStatus", Wrong, "it has no fields"),
    ("ClusterService/GetClusterStatus", Oversized, "it has no fields"),
    ("ClusterService/GetClusterStatus", Unknown, "it has no fields"),
    ("ClusterService/GetClusterStatus", Conflicting, "it has no fields"),
    ("ClusterService/TransferLeadership", Missing, "nothing is required"),
    ("SnapshotService/SaveSnapshot", Missing, "nothing is required"),
    ("SnapshotService/SaveSnapshot", Unknown, "it names nothing"),
    ("RaftService/GetRaftStatus", Missing, "it has no fields"),
    ("RaftService/GetRaftStatus", Wrong, "it has no fields"),
    ("RaftService/GetRaftStatus", Oversized, "it has no fields"),
    ("RaftService/GetRaftStatus", Unknown, "it has no fields"),
    ("RaftService/GetRaftStatus", Conflicting, "it has no fields"),
    ("RaftService/ListLogEntries", Missing, "nothing is required"),
    ("RaftService/ListLogEntries", Oversized, "a larger limit counts as the largest"),
    ("RaftService/ListLogEntries", Unknown, "entries that are not there are left out"),
    ("RaftService/ListLogEntries", Conflicting, "each field is for itself"),
    ("RaftService/MarkState", Missing, "it has no fields"),
    ("RaftService/MarkState", Wrong, "it has no fields"),
    ("RaftService/MarkState", Oversized, "it has no fields"),
    ("RaftService/MarkState", Unknown, "it has no fields"),
    ("RaftService/MarkState", Conflicting, "it has no fields"),
    ("RaftService/ListStateDigests", Missing, "nothing is required"),
    ("RaftService/ListStateDigests", Oversized, "it is a number"),
    ("RaftService/ListStateDigests", Unknown, "a revision that never comes is waited for, and the others are told"),
    ("RaftService/ListStateDigests", Conflicting, "it has one field"),
    ("WatchService/Watch", Missing, "nothing is required"),
    ("WatchService/Watch", Conflicting, "filters that exclude each other leave everything out"),
];

fn rows() -> impl Iterator<Item = &'static Row> {
    JOBS.iter().chain(TASKS).chain(OTHERS)
}

fn short(method: &Method) -> &'static str {
    method.path.strip_prefix("/quorate.api.v1.").unwrap()
}

pub(crate) fn has_rows(method: &Method) -> bool {
    rows().any(|row| row.0 == short(method)) || NONE.iter().any(|none| none.0 == short(method))
}

#[test]
fn every_call_has_its_rows() {
    for method in METHODS.iter().filter(|method| has_rows(method)) {
        for bad in ALL {
            let tried = rows().filter(|row| (row.0, row.1) == (short(method), bad)).count();
            let left_out = NONE.iter().filter(|none| (none.0, none.1) == (short(method), bad)).count();
            assert!(
                (tried > 0) != (left_out == 1),
                "{}, {bad:?}: {tried} rows, left out {left_out} times; it needs rows, or one reason for none",
                method.path
            );
        }
    }
    for (call, ..) in rows() {
        assert!(METHODS.iter().any(|method| short(method) == *call), "there is no {call}");
    }
}

/// The error that a request gets, at once or in place of the first message.
async fn refused(cluster: &Cluster, method: &Method, json: &str) -> ApiError {
    let bytes = match method.request(json.as_bytes()) {
        Ok(bytes) => bytes,
        Err(error) => return error,
    };
    let mut grpc = Grpc::new(channel(&cluster.members[0].addresses.api.to_string()));
    grpc.ready().await.unwrap();
    let request = Request::new(futures::stream::iter([bytes]));
    let path = method.path.parse().unwrap();
    let status = match grpc.streaming(request, path, Encoded).await {
        Err(status) => status,
        Ok(answer) => match answer.into_inner().message().await {
            Err(status) => status,
            Ok(_) => panic!("{} took {json:.200}", method.path),
        },
    };
    assert!(ApiError::is_ours(&status), "{} {json:.200}: {status:?}", method.path);
    ApiError::from_status(&status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_has_a_named_error_and_no_effect() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    let used = pb::ApplyJobRequest { request_id: "used".to_owned(), ..apply(service("web", 1)) };
    jobs.apply_job(used).await.unwrap();
    jobs.apply_job(apply(service("x", 0))).await.unwrap();
    until("a task", async || {
        let get = pb::GetTaskRequest { id: "t0".to_owned(), read: None };
        cluster.tasks(0).get_task(get).await.ok()
    })
    .await;
    let page = pb::ListJobsRequest { page_size: 1, ..pb::ListJobsRequest::default() };
    let token = jobs.list_jobs(page).await.unwrap().into_inner().next_page_token;
    let spec = |spec: &pb::JobSpec| serde_json::to_string(spec).unwrap();
    let mut huge = service("web", 2);
    huge.containers.get_mut("app").unwrap().env.insert("FILL".to_owned(), "x".repeat(3 << 19));
    let fill = [
        ("SPEC", spec(&service("web", 2))),
        ("HUGE", spec(&huge)),
        ("LONG", "a".repeat(5000)),
        ("MANY", vec![r#""argument""#; 10_000].join(",")),
        ("TOKEN", token),
    ];
    let stored = async || {
        let list = cluster.jobs(0).list_jobs(pb::ListJobsRequest::default()).await.unwrap().into_inner().jobs;
        let jobs: Vec<_> =
            list.into_iter().map(|job| (job.name, job.version, job.etag, job.status)).collect();
        let list = cluster.tasks(0).list_tasks(pb::ListTasksRequest::default()).await.unwrap().into_inner();
        let tasks: Vec<_> =
            list.tasks.into_iter().map(|task| (task.id, task.desired_state, task.restarts_asked)).collect();
        (jobs, tasks)
    };
    let before = stored().await;
    let mut found = Vec::new();
    for (call, bad, json, reason, path) in rows() {
        let method = METHODS.iter().find(|method| short(method) == *call).unwrap();
        let json = fill.iter().fold((*json).to_owned(), |json, (word, with)| json.replace(word, with));
        let error = refused(&cluster, method, &json).await;
        let field = error.violations.0.first().map(|one| one.path.as_str()).unwrap_or_default();
        if (error.reason, field) != (*reason, *path) {
            found.push(format!("{call} {bad:?} {json:.120}: {:?} {field:?} {}", error.reason, error.message));
        }
    }
    for method in METHODS {
        let error = refused(&cluster, method, r#"{"colour": 1}"#).await;
        if error.reason != Reason::UnknownField {
            found.push(format!("{} an unknown field: {:?} {}", method.path, error.reason, error.message));
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
    assert_eq!(stored().await, before, "nothing changed");
}
