//! Holds back the stop signal of withdrawn tasks while the gateway has requests to them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quorate_base::TaskGroup;
use quorate_gateway::{Drained, Gateway};
use quorate_proto::agent::MapEndpoint;
use tokio::sync::watch;

use crate::{Map, Status, socket};

/// How much the service loses by a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Other tasks serve it.
    Covered,
    /// No task does. These may yet recover, or have no successor.
    Unserved,
    /// No task does, and its next ones may start only when these have exited.
    Replacing,
    /// These serve it until the requests that they have now have ended.
    Lingering,
}

impl Urgency {
    pub(crate) fn of(map: &Map, service: u32, withdrawn: &[u64]) -> Self {
        if map.tasks_of(service).any(|task| task.ready) {
            Self::Covered
        } else if withdrawn.iter().all(|id| map.endpoint(*id).is_some_and(|task| task.outgoing)) {
            Self::Replacing
        } else {
            Self::Unserved
        }
    }
}

/// The tasks of one service that an update has withdrawn.
pub(crate) struct Withdrawal {
    tasks: Vec<u64>,
    requests: Drained,
    urgency: Urgency,
}

impl Withdrawal {
    /// Divides the `requests` to the `withdrawn` tasks, so that no service waits for those of another.
    pub(super) fn by_service(before: &Map, now: &Map, withdrawn: &[u64], mut requests: Drained) -> Vec<Self> {
        let mut services = BTreeMap::<u32, Vec<u64>>::new();
        for &id in withdrawn {
            if let Some(task) = before.endpoint(id) {
                services.entry(task.service).or_default().push(id);
            }
        }
        let mut all = Vec::new();
        for (service, tasks) in services {
            let endpoints: Vec<_> = tasks.iter().filter_map(|id| before.endpoint(*id)).collect();
            let own = requests
                .split_off(|backend| endpoints.iter().any(|task| listens_at(before, task, backend.address)));
            all.push(Self { urgency: Urgency::of(now, service, &tasks), requests: own, tasks });
        }
        all
    }

    /// The requests that a task has as it begins to linger.
    pub(super) fn lingering(map: &Map, id: u64, gateway: &Gateway) -> Self {
        let task = map.endpoint(id);
        let requests =
            gateway.mark_requests(|backend| task.is_some_and(|task| listens_at(map, task, backend.address)));
        Self { tasks: vec![id], requests, urgency: Urgency::Lingering }
    }

    /// Lists the tasks as draining until they may be stopped.
    pub(crate) fn start(self, status: watch::Sender<Status>, group: &TaskGroup) {
        let Self { tasks, requests, urgency } = self;
        let must_wait = !requests.is_done();
        if must_wait {
            status.send_modify(|status| status.draining.extend(&tasks));
        }
        socket::spawn(group, "drain", async move {
            if must_wait {
                match urgency {
                    Urgency::Covered => requests.wait().await,
                    Urgency::Lingering => requests.wait_for_marked().await,
                    Urgency::Unserved | Urgency::Replacing => requests.wait_briefly().await,
                }
                status.send_modify(|status| status.draining.retain(|task| !tasks.contains(task)));
            }
            if urgency == Urgency::Replacing {
                requests.end_streams().await;
            }
        });
    }
}

fn listens_at(map: &Map, task: &MapEndpoint, address: SocketAddr) -> bool {
    let node = map.node_address(task);
    task.address.parse() == Ok(address.ip())
        || task.ports.iter().any(|port| port.target(&task.address, node) == Some(address))
}
