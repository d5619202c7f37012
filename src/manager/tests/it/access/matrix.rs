//! Every RPC of the descriptors and every route, with every kind of identity.

use axum::http::{Request, Response};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use prost_types::FileDescriptorSet;
use quorate_methods::{METHODS, Method};
use quorate_pki::{DEFAULT_LIFETIME, Security, Tls};
use quorate_wire::status::{ApiError, Reason};
use serde_json::{Value, json};
use tonic::{Status, body::Body};
use tower::ServiceExt as _;

use self::Level::*;
use super::harness::{Api, descriptors, fields, name_of, spec};
use crate::{
    ca::cluster::SecureCluster,
    cluster::{Cluster, until},
};

/// Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Unauthenticated,
    /// Identified, but not a user.
    Refused,
    User,
    /// What remains of any built-in policy that is confined to another namespace.
    Elsewhere,
    Reader,
    Submitter,
    /// What amounts to root on a machine. Unlike the other levels, `Operator` does not include it.
    Root,
    /// All that can be held in one namespace.
    Owner,
    Operator,
    Admin,
    Manager,
}

/// The lowest level that may call each method in the default namespace. Written independently of the rules.
const EXPECTED: &[(Level, &str)] = &[
    (User, "ListManagers GetRaftStatus GetCa WhoAmI CheckAccess"),
    (Elsewhere, "GetNode ListNodes ListUsage PlanDrain GetClusterStatus ListStateDigests GetKeyring"),
    (
        Reader,
        "GetJob ListJobs ListJobVersions DiffJobVersions GetDeployment ListDeployments GetTask ListTasks",
    ),
    (Reader, "ReadLogs Watch GetSecret ListSecrets GetConfig ListConfigs"),
    (Reader, "GetContainerImage"),
    (Reader, "GetContainerStats"),
    (Owner, "ListProcesses"),
    (Elsewhere, "GetReplication"),
    (Elsewhere, "GetNetworkSettings"),
    (Elsewhere, "ListFloatingAddresses"),
    (Admin, "AddFloatingAddress"),
    (Admin, "RemoveFloatingAddress"),
    (Reader, "GetNetwork ListNetworks GetService ListServices"),
    (Submitter, "CreateNetwork DeleteNetwork"),
    (Admin, "UpdateNetworkSettings"),
    (Elsewhere, "GetPreemption"),
    (Admin, "UpdatePreemption"),
    (Submitter, "ParseJobFile PlanComposeFile"),
    (Reader, "ExportJob"),
    (Elsewhere, "PlanOutage"),
    (Reader, "ExplainTask PlanRebalance ListRebalances"),
    (Submitter, "ControlRebalance"),
    (Submitter, "ApplyJob PlanJob ScaleJob RevertJob RestartJob DeleteJob ControlDeployment"),
    (Submitter, "PlanStack ApplyStack RollbackStack UpdateStackImages"),
    (Reader, "PlanStackRemoval ListStackRevisions GetStackRevision"),
    (Submitter, "StopStack StartStack RestartStack KillStack ScaleStack PauseStack UnpauseStack CancelStack"),
    (Submitter, "RemoveStack RemoveStackServices"),
    (Reader, "GetStackOperation ListStackBackups"),
    (Submitter, "GetStackTakeover"),
    (Root, "TakeOverStack"),
    (Owner, "BackupStack RestoreStack"),
    (Reader, "ListRuns"),
    (Submitter, "DispatchJob PauseJob"),
    (Submitter, "StopTask RestartTask SignalTask CreateConfig RotateConfig DeleteConfig"),
    (Elsewhere, "ListStorageClasses"),
    (Reader, "GetVolume ListVolumes ListVolumeDeletions ListImageCopies"),
    (Submitter, "CreateVolume CheckImage CheckRegistryLogin UploadImageBlob CreateImage"),
    (Owner, "DeleteVolume DownloadFiles UploadFiles"),
    (Reader, "ListVolumeBackups ListVolumeTransfers ListVolumePolicies"),
    (Submitter, "MoveVolume PromoteVolume AcceptVolume CancelVolumeTransfer"),
    (Owner, "BackupVolume RestoreVolume SetVolumePolicy DeleteVolumePolicy"),
    (Reader, "GetQuota ListQuotas"),
    (Admin, "SetQuota DeleteQuota"),
    (Owner, "Exec Attach ForwardPort CreateSecret RotateSecret DeleteSecret"),
    (
        Operator,
        "CordonNode DrainNode LabelNode RemoveNode ListLogEntries MarkState ListAuditEvents CallAdminRoute",
    ),
    (Admin, "AddManager SetManagerRole RemoveManagers ReplaceManager TransferLeadership SaveSnapshot"),
    (Admin, "RotateCa IssueCertificate ListCertificates RevokeCertificate SetNodeRole"),
    (Admin, "CreateJoinToken ListJoinTokens RevokeJoinToken GetUnlockKey UpdateKeyring UnlockKeyring"),
    (Admin, "CreateToken ListTokens RevokeToken ApplyPolicy ListPolicies DeletePolicy"),
    (Reader, "GetGateway"),
    (Reader, "GetStack ListStacks ListJobHealth CheckStack CheckCluster"),
    (Admin, "UpdateGateway"),
    (
        Admin,
        "GetNotifications ListIncidents SetNotificationTarget DeleteNotificationTarget TestNotificationTarget",
    ),
    (Reader, "GetSource ListSources"),
    (Owner, "CreateSource UpdateSource SyncSource ApproveSource PauseSource ResumeSource DeleteSource"),
    (Reader, "GetDns"),
    (Admin, "SetDnsZone DeleteDnsZone"),
    (Elsewhere, "GetManagerCheckup"),
    (Manager, "RecordAuditEvent"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// It reached its handler, whatever that returned.
    Admitted,
    NotAuthenticated,
    Denied,
}

impl Outcome {
    fn of(error: Option<ApiError>) -> Self {
        match error.as_ref().map(|error| error.reason) {
            Some(Reason::Unauthenticated) => Self::NotAuthenticated,
            Some(Reason::PermissionDenied) => Self::Denied,
            // The limit on failed authentications.
            Some(Reason::Overloaded) => Self::NotAuthenticated,
            Some(Reason::Unsupported | Reason::Unreachable) => panic!("{error:?}"),
            _ => Self::Admitted,
        }
    }
}

struct Identity {
    name: &'static str,
    level: Level,
    security: Security,
    headers: Vec<(&'static str, String)>,
}

impl Identity {
    fn expects(&self, needed: Level) -> Outcome {
        match self.level {
            Operator if needed == Root => Outcome::Denied,
            level if level >= needed => Outcome::Admitted,
            Unauthenticated => Outcome::NotAuthenticated,
            _ => Outcome::Denied,
        }
    }
}

async fn identities(cluster: &SecureCluster) -> Vec<Identity> {
    let admin = Api::admin(cluster, 0);
    let expired = admin.token(json!({"name": "expired", "policies": ["admin"], "ttl": "1s"})).await;
    let rule = json!({"verbs": ["read"], "resources": ["log"], "namespaces": ["other"]});
    admin.ok("ApplyPolicy", json!({"policy": {"name": "minimal", "rules": [rule]}})).await;
    let foreign = quorate_pki::init(&cluster.tls_dir("foreign"), "m1", DEFAULT_LIFETIME).unwrap();
    let foreign = Tls::client(Some(&cluster.root_pem()), Some((&foreign.certificate, &foreign.key))).unwrap();
    let revoked = cluster.user("gone", &["admin"]).await;
    let removed = cluster.agent("n2").await;
    for security in [&revoked, &removed] {
        admin.ok("RevokeCertificate", json!({"id": security.tls().unwrap().identity().unwrap().id})).await;
    }
    let reader = cluster.user("reader", &["reader"]).await;
    let manager = cluster.manager_security(0);
    let forged = ("quorate-caller", "manager m1 127.0.0.1:1".to_owned());
    let wrong = ("authorization", format!("Bearer qrt_{}", "0".repeat(64)));
    let mut all = vec![
        ("anonymous", Unauthenticated, cluster.anonymous(), vec![]),
        ("wrong token", Unauthenticated, cluster.anonymous(), vec![wrong]),
        ("expired token", Unauthenticated, cluster.anonymous(), vec![expired.clone()]),
        ("foreign certificate", Unauthenticated, Security::Tls(foreign), vec![]),
        ("revoked certificate", Unauthenticated, revoked, vec![]),
        ("removed agent", Unauthenticated, removed, vec![]),
        (
            "manager forwarding nobody",
            Unauthenticated,
            manager.clone(),
            vec![("quorate-forwarded-by", "m1".into())],
        ),
        ("user forwarding a manager", Refused, reader.clone(), vec![forged]),
        ("agent", Refused, cluster.agent("n1").await, vec![]),
        ("reader certificate", Reader, reader, vec![]),
        ("admin certificate", Admin, cluster.admin.clone(), vec![]),
        ("manager", Manager, manager, vec![]),
    ];
    for (name, policy, level) in [
        ("revoked", "admin", Unauthenticated),
        ("minimal", "minimal", User),
        ("elsewhere", "admin:other", Elsewhere),
        ("reader", "reader", Reader),
        ("submitter", "submitter", Submitter),
        ("owner", "admin:default", Owner),
        ("operator", "operator", Operator),
        ("admin", "admin", Admin),
    ] {
        let token = admin.token(json!({"name": name, "policies": [policy]})).await;
        all.push((name, level, cluster.anonymous(), vec![token]));
    }
    admin.ok("RevokeToken", json!({"name": "revoked"})).await;
    let expired = Api { headers: vec![expired], ..admin };
    let error = until("expiry", async || expired.call("WhoAmI", json!({})).await.err()).await;
    assert!(error.message.contains("expired"), "{error}");
    // Last, because failed authentications are rate-limited.
    all.sort_by_key(|(_, level, ..)| *level == Unauthenticated);
    all.into_iter()
        .map(|(name, level, security, headers)| Identity { name, level, security, headers })
        .collect()
}

/// A request about the job `web`. Its invalid request ID keeps an admitted write from taking effect.
fn sample(set: &FileDescriptorSet, method: &str) -> Value {
    let value = |field| match field {
        "namespace" => Some(json!("default")),
        "name" => Some(json!("web")),
        "id" | "task" => Some(json!("t0")),
        "source" if method == "DownloadFiles" => Some(json!({"volume": "web"})),
        "start" if method == "UploadFiles" => Some(json!({"destination": {"volume": "web"}})),
        "start" if method == "Attach" => Some(json!({"namespace": "default", "job": "web"})),
        "start" if method == "ForwardPort" => Some(json!({"task": "t0", "port": 80})),
        "start" => Some(json!({"task": "t0", "command": ["true"]})),
        "spec" if method.contains("Stack") => Some(json!({"name": "web"})),
        "spec" => Some(spec("default", "web")),
        "request_id" => Some(json!("not valid")),
        _ => None,
    };
    fields(set, method).into_iter().filter_map(|field| Some((field, value(field)?))).collect()
}

/// Sends a POST, or a GET if there is no body.
async fn over_http(api: &Api, path: &str, content_type: &str, body: Vec<u8>) -> Outcome {
    let request = if body.is_empty() { Request::get(path) } else { Request::post(path) };
    let request = api.headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
    let request = request.header("content-type", content_type).body(Body::new(Full::new(Bytes::from(body))));
    let mut response: Response<Body> = api.channel.clone().oneshot(request.unwrap()).await.unwrap();
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Outcome::of(Some(ApiError::from_status(&status)));
    }
    let first = response.frame().await.unwrap().unwrap().into_data().unwrap_or_default();
    let has_code = |code| String::from_utf8_lossy(&first).contains(&format!("\"code\":\"{code}\""));
    assert!(!has_code("unimplemented"), "{path}");
    match () {
        () if has_code("unauthenticated") || has_code("resource_exhausted") => Outcome::NotAuthenticated,
        () if has_code("permission_denied") => Outcome::Denied,
        () => Outcome::Admitted,
    }
}

async fn attempt(api: &Api, protocol: &str, method: &Method, request: &Value) -> Outcome {
    let framed = |message: &[u8]| [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let json = request.to_string().into_bytes();
    let message = method.request(&json).unwrap();
    match protocol {
        "grpc" => Outcome::of(api.open(method.path, message).await.err()),
        "grpc-web" => over_http(api, method.path, "application/grpc-web", framed(&message)).await,
        _ if method.is_streaming() => {
            over_http(api, method.path, "application/connect+json", framed(&json)).await
        }
        _ => over_http(api, &format!("/api{}", method.path), "application/json", json).await,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_api_method_and_route_admits_exactly_the_expected_identities() {
    let cluster = SecureCluster::start(1).await;
    let set = descriptors();
    assert_eq!(Api::admin(&cluster, 0).run(&spec("default", "web")).await, "t0");
    let identities = identities(&cluster).await;
    let mut calls = Vec::new();
    for method in METHODS {
        let name = name_of(method.path);
        let listed = EXPECTED.iter().find(|(_, names)| names.split(' ').any(|listed| listed == name));
        let (needed, _) = listed.unwrap_or_else(|| panic!("add {name} to EXPECTED"));
        calls.push((method, name, *needed, sample(&set, name)));
    }
    let mut wrong = Vec::new();
    for (protocol, who) in
        identities.iter().flat_map(|who| ["grpc", "grpc-web", "connect"].map(|one| (one, who)))
    {
        let api = Api { channel: cluster.api(0, &who.security), headers: who.headers.clone() };
        for (method, name, needed, request) in &calls {
            let outcome = attempt(&api, protocol, method, request).await;
            if outcome != who.expects(*needed) {
                wrong.push(format!("{}: {name} over {protocol}: {outcome:?}", who.name));
            }
        }
        for route in ["/api/watch?namespace=default", "/api/logs/tasks/t0", "/api/logs/jobs/default/gone"] {
            assert_eq!(
                over_http(&api, route, "", Vec::new()).await,
                who.expects(Reader),
                "{}: {route}",
                who.name
            );
        }
        api.open("/grpc.health.v1.Health/Check", Bytes::new()).await.unwrap();
    }
    assert!(wrong.is_empty(), "{} wrong: {:#?}", wrong.len(), &wrong[..wrong.len().min(30)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_agent_raft_and_ca_method_admits_only_its_nodes() {
    let cluster = SecureCluster::start(1).await;
    let set = descriptors();
    let files = set.file.iter().filter(|file| file.package() != "quorate.api.v1");
    let services = files.flat_map(|file| file.service.iter().map(move |service| (file.package(), service)));
    let methods: Vec<_> = services
        .flat_map(|(package, service)| {
            service.method.iter().map(move |one| (package, service.name(), one.name()))
        })
        .collect();
    assert!(methods.len() > 20);
    for who in identities(&cluster).await {
        let [api, agents, peers] = [SecureCluster::api, SecureCluster::agents, SecureCluster::peers]
            .map(|port| Api { channel: port(&cluster, 0, &who.security), headers: who.headers.clone() });
        let is_manager = who.name.starts_with("manager");
        for (package, service, method) in &methods {
            let path = format!("/{package}.{service}/{method}");
            let (port, admitted) = match (*package, *method) {
                ("quorate.raft.v1", _) => (&peers, is_manager),
                ("quorate.ca.v1", "GetRoot") => (&agents, true),
                // Only a join token admits it.
                ("quorate.ca.v1", "Join") => (&agents, false),
                ("quorate.agent.v1" | "quorate.ca.v1", _) => (&agents, is_manager || who.name == "agent"),
                _ => panic!("{path} has no expected callers"),
            };
            // An undecodable message keeps an admitted call from taking effect.
            let message = if admitted { Bytes::from_static(&[0xff]) } else { Bytes::new() };
            let error = port.open(&path, message).await.err();
            // The peer port refuses most callers in the TLS handshake.
            let closed = *package == "quorate.raft.v1"
                && error.as_ref().is_some_and(|error| error.reason == Reason::Unreachable);
            assert_eq!(
                !closed && Outcome::of(error.clone()) == Outcome::Admitted,
                admitted,
                "{}: {path}: {error:?}",
                who.name
            );
            assert!(api.open(&path, Bytes::new()).await.is_err(), "{}: {path} on the API port", who.name);
        }
        for port in [agents, peers] {
            assert!(port.call("ListJobs", json!({})).await.is_err(), "{}", who.name);
        }
    }
}

async fn status(request: axum::http::request::Builder) -> u16 {
    let request =
        request.header("content-type", "application/json").body(Full::new(Bytes::from("{}"))).unwrap();
    Client::builder(TokioExecutor::new()).build_http().request(request).await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_port_serves_only_health_and_metrics() {
    let cluster = SecureCluster::start(1).await;
    let get = |path| status(Request::get(format!("http://{}{path}", cluster.members[0].addresses.admin)));
    for path in ["/livez", "/readyz", "/leader", "/follower", "/metrics"] {
        assert_eq!(get(path).await, if path == "/follower" { 503 } else { 200 }, "{path}");
    }
    for path in ["/config", "/images", "/logs", "/log-level"] {
        assert_eq!(get(path).await, 403, "{path}");
    }
    let config = Api::admin(&cluster, 0).ok("CallAdminRoute", json!({"path": "/config"})).await;
    assert!(config["body"].as_str().unwrap().contains("mtls"), "{config}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_loopback_refuses_a_browser_with_a_foreign_host() {
    let cluster = Cluster::start(1).await;
    let api = cluster.members[0].addresses.api;
    let admin = cluster.members[0].addresses.admin;
    for (method, uri) in [
        ("POST", format!("http://{api}/api/quorate.api.v1.JobService/ListJobs")),
        ("GET", format!("http://{api}/api/watch")),
        ("GET", format!("http://{admin}/config")),
    ] {
        for (host, agent, expected) in [
            ("example.com", "Mozilla/5.0", 403),
            ("localhost", "Mozilla/5.0", 200),
            ("example.com", "curl", 200),
        ] {
            let request =
                Request::builder().method(method).uri(&uri).header("host", host).header("user-agent", agent);
            assert_eq!(status(request).await, expected, "{uri} {host} {agent}");
        }
    }
}
