//! `node cordon`, `uncordon`, `undrain`, `label` and `rm`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{CordonNodeRequest, DrainNodeRequest, LabelNodeRequest, RemoveNodeRequest};
use serde::Serialize;

use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::confirm;

pub(super) const CORDON_EXAMPLES: &str = "\
Examples:
  # Keep the node's tasks, but add no others
  quorate node cordon n1";

pub(super) const UNCORDON_EXAMPLES: &str = "\
Examples:
  # Make the node eligible again
  quorate node uncordon n1";

pub(super) const UNDRAIN_EXAMPLES: &str = "\
Tasks that have moved do not move back.

Examples:
  # Return a node to service after maintenance
  quorate node undrain n1";

const LABEL_EXAMPLES: &str = "\
Tasks whose constraints the node no longer satisfies move to other nodes.

Examples:
  # Set one label and remove another
  quorate node label n1 disk=ssd rack-

  # Reserve a node for the jobs that set placement.pool to gpu
  quorate node label n1 quorate.pool=gpu";

const RM_EXAMPLES: &str = "\
Examples:
  # Remove a node after draining it and stopping its agent
  quorate node rm n1";

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Node name
    #[arg(add = ArgValueCandidates::new(complete::nodes))]
    pub(super) node: String,
    /// Validate the request on the cluster without applying it
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl NodeArgs {
    /// Prints the result of a write.
    pub(super) fn report(
        &self,
        context: &Context,
        response: &impl Serialize,
        what: &str,
        revision: u64,
    ) -> Result<(), Failure> {
        let node = &self.node;
        context.written(response, node, || match self.dry_run {
            true => format!("node {node}: would be {what}; nothing was written"),
            false => format!("node {node}: {what}   revision {revision}"),
        })
    }
}

#[derive(Debug, Args)]
#[command(after_help = LABEL_EXAMPLES)]
pub(crate) struct LabelArgs {
    #[command(flatten)]
    target: NodeArgs,
    /// KEY=VALUE sets a label, and KEY- removes it
    #[arg(required = true, value_name = "LABEL", value_parser = label_arg)]
    labels: Vec<(String, Option<String>)>,
}

#[derive(Debug, Args)]
#[command(after_help = RM_EXAMPLES)]
pub(crate) struct RmArgs {
    #[command(flatten)]
    target: NodeArgs,
    /// Remove the node even if it is ready; asks for confirmation
    #[arg(long)]
    force: bool,
}

fn label_arg(text: &str) -> Result<(String, Option<String>), String> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) => Ok((key.to_owned(), Some(value.to_owned()))),
        (None, Some(key)) => Ok((key.to_owned(), None)),
        (None, None) => Err("expected KEY=VALUE, or KEY- to remove a label".to_owned()),
    }
}

pub(super) async fn cordon(context: &Context, (args, cancel): (NodeArgs, bool)) -> Result<(), Failure> {
    let request = CordonNodeRequest {
        name: args.node.clone(),
        cancel,
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
    };
    let response = context.client.cordon_node(request).await?;
    args.report(context, &response, if cancel { "uncordoned" } else { "cordoned" }, response.revision)
}

pub(super) async fn undrain(context: &Context, args: NodeArgs) -> Result<(), Failure> {
    let request = DrainNodeRequest {
        name: args.node.clone(),
        cancel: true,
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
        ..DrainNodeRequest::default()
    };
    let response = context.client.drain_node(request).await?;
    args.report(context, &response, "eligible again", response.revision)
}

pub(super) async fn label(context: &Context, LabelArgs { target, labels }: LabelArgs) -> Result<(), Failure> {
    let mut request = LabelNodeRequest {
        name: target.node.clone(),
        request_id: context.request_id(1)?,
        validate_only: target.dry_run,
        ..LabelNodeRequest::default()
    };
    for (key, value) in labels {
        if request.set.contains_key(&key) || request.remove.contains(&key) {
            return Err(Failure::new(
                exit::USAGE,
                format!("label {key:?} is given twice: name each label once"),
            ));
        }
        match value {
            Some(value) => drop(request.set.insert(key, value)),
            None => request.remove.push(key),
        }
    }
    let response = context.client.label_node(request).await?;
    let labels = response.node.iter().flat_map(|node| &node.labels);
    let labels: Vec<String> = labels.map(|(key, value)| format!("{key}={value}")).collect();
    let what = if labels.is_empty() {
        "left without labels".to_owned()
    } else {
        format!("labeled {}", labels.join(","))
    };
    target.report(context, &response, &what, response.revision)
}

pub(super) async fn remove(context: &Context, RmArgs { target, force }: RmArgs) -> Result<(), Failure> {
    if force && !target.dry_run {
        confirm(
            &context.global,
            &format!("Remove node {} without waiting for its tasks to stop?", target.node),
        )?;
    }
    let request = RemoveNodeRequest {
        name: target.node.clone(),
        force,
        request_id: context.request_id(1)?,
        validate_only: target.dry_run,
    };
    let response = context.client.remove_node(request).await?;
    target.report(context, &response, "removed", response.revision)
}
