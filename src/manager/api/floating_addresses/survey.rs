//! Asks the nodes about a new floating address before it is stored.

use std::{collections::BTreeSet, time::Duration};

use futures::{FutureExt as _, future::join_all};
use quorate_model::{Node, NodeStatus};
use quorate_state::State;
use quorate_wire::{
    agent::{CheckedAddress, relay_order::Order, relay_request::Body},
    common::FloatingAddress,
    status::{ApiError, Reason},
};

use crate::{agents::dispatcher::Dispatcher, core::Core};

/// A node listens to its subnet for over a second. A client's attempt allows for this limit.
const TIMEOUT: Duration = Duration::from_secs(6);
/// How many nodes are asked at a time. The next ones are asked only if none of these can hold the address.
const CONCURRENCY: usize = 256;
/// How many nodes or subnets an error lists.
const MAX_LISTED: usize = 4;

/// A node's name, and its response or why it gave none.
type Response<'n> = (&'n str, Result<CheckedAddress, &'static str>);

/// Returns a free VRRP router ID, if the address is free and a node can hold it.
pub(super) async fn admit(
    core: &Core,
    dispatcher: &Dispatcher,
    view: &State,
    floating: &FloatingAddress,
) -> Result<u32, ApiError> {
    let is_asked = |node: &&Node| node.status == NodeStatus::Ready && view.overlay_problem(node.id).is_none();
    let nodes: Vec<&Node> = view.nodes().map(|node| &**node).filter(is_asked).collect();
    let mut responses = Vec::new();
    for some in nodes.chunks(CONCURRENCY) {
        let mut calls = Vec::new();
        for node in some {
            calls.push(ask(dispatcher, node, floating).boxed());
        }
        responses.extend(join_all(calls).await);
        if responses.iter().any(can_hold) {
            break;
        }
    }
    judge(floating, &responses)?;
    // The latest state, because another address may have been added meanwhile.
    let own = core.node.view().floating_addresses().map(|other| other.router_id).collect();
    router_id(own, &responses)
}

async fn ask<'n>(dispatcher: &Dispatcher, node: &'n Node, floating: &FloatingAddress) -> Response<'n> {
    let name = node.name.as_str();
    let order = Order::CheckAddress(floating.clone());
    let call = async { dispatcher.open_relay(node.id, &node.name, order).await?.hear().await };
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(Ok(Some(Body::CheckedAddress(checked)))) => (name, Ok(checked)),
        _ => (name, Err("it did not respond: try again")),
    }
}

fn can_hold((_, response): &Response<'_>) -> bool {
    response.as_ref().is_ok_and(|checked| checked.is_candidate && checked.problem.is_empty())
}

fn judge(floating: &FloatingAddress, responses: &[Response<'_>]) -> Result<(), ApiError> {
    let address = &floating.address;
    let mut problems = Vec::new();
    let mut subnets = BTreeSet::new();
    for (node, response) in responses {
        match response {
            Ok(CheckedAddress { user, .. }) if !user.is_empty() => {
                let text = format!("node {node} finds {address} in use by {user}: choose a free address");
                return Err(ApiError::new(Reason::ResourceInUse, text));
            }
            Ok(checked) if checked.problem.is_empty() => subnets.extend(checked.subnets.iter().cloned()),
            Ok(checked) => problems.push(format!("node {node}: {}", checked.problem)),
            Err(problem) => problems.push(format!("node {node}: {problem}")),
        }
    }
    if responses.iter().any(can_hold) {
        return Ok(());
    }
    let cause = if responses.is_empty() {
        "none is ready and on the overlay network: see quorate network status".to_owned()
    } else if !problems.is_empty() {
        listed(problems, "; ")
    } else if floating.provider {
        "set network.address_hook in their configuration".to_owned()
    } else {
        let subnets = listed(Vec::from_iter(subnets), ", ");
        let text = format!(
            "{address} is on no node's subnet (they have {subnets}): choose a free address there, or add --provider if a provider routes it"
        );
        return Err(ApiError::new(Reason::ArgumentInvalid, text));
    };
    Err(ApiError::new(Reason::WrongState, format!("no node can hold {address}: {cause}")))
}

fn listed(mut items: Vec<String>, separator: &str) -> String {
    if items.len() > MAX_LISTED {
        let rest = items.split_off(MAX_LISTED);
        items.push(format!("and {} more", rest.len()));
    }
    if items.is_empty() { "none".to_owned() } else { items.join(separator) }
}

/// People number their routers from the bottom, or use round numbers and the very top.
fn router_id(mut taken: BTreeSet<u32>, responses: &[Response<'_>]) -> Result<u32, ApiError> {
    for checked in responses.iter().filter_map(|(_, response)| response.as_ref().ok()) {
        taken.extend(&checked.router_ids);
    }
    let free = (1..=239).rev().find(|id| !taken.contains(id));
    free.ok_or_else(|| ApiError::new(Reason::ResourceInUse, "no VRRP router ID is free on the nodes' subnet"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(problem: &str, user: &str) -> Response<'static> {
        let checked = CheckedAddress {
            is_candidate: true,
            problem: problem.into(),
            user: user.into(),
            router_ids: vec![238],
            subnets: Vec::new(),
        };
        ("n1", Ok(checked))
    }

    #[test]
    fn an_address_needs_one_able_node_and_no_user() {
        let floating = FloatingAddress { address: "192.0.2.9".into(), ..Default::default() };
        let elsewhere: Response<'_> =
            ("n2", Ok(CheckedAddress { subnets: vec!["10.0.0.0/24".into()], ..Default::default() }));
        assert!(
            judge(&floating, &[candidate("", ""), candidate("no keepalived", ""), elsewhere.clone()]).is_ok()
        );
        for (responses, words) in [
            (vec![candidate("", ""), candidate("", "a printer")], "in use by a printer"),
            (vec![candidate("no keepalived", ""), elsewhere.clone()], "node n1: no keepalived"),
            (vec![("n3", Err("silent")), elsewhere.clone()], "node n3: silent"),
            (vec![elsewhere], "on no node's subnet (they have 10.0.0.0/24)"),
            (Vec::new(), "none is ready"),
        ] {
            let message = judge(&floating, &responses).unwrap_err().message;
            assert!(message.contains(words), "{message}");
        }
    }

    #[test]
    fn the_router_id_avoids_those_of_the_cluster_and_of_the_subnet() {
        assert_eq!(router_id([239].into(), &[candidate("", "")]).unwrap(), 237);
    }
}
