//! Records which services `compose pull` has found a newer image for, so that the next `up` deploys it.
//!
//! A record is a config, so it reaches an `up` on another machine. It lacks the stack's label, because it must outlast `down`
//! like the pins that it renews.

use std::collections::BTreeMap;

use quorate_wire::api::{CreateConfigRequest, DeleteConfigRequest, ListConfigsRequest};
use quorate_wire::status::Reason;

use super::deployed::Stack;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::wait::has_reason;

/// The label of a record, whose value is the job.
const LABEL: &str = "quorate.pulled";

pub(super) fn config_name(job: &str) -> String {
    format!("{job}.pulled")
}

pub(super) async fn record(context: &Context, stack: &Stack, job: &str) -> Result<(), Failure> {
    let request = CreateConfigRequest {
        namespace: stack.namespace.clone(),
        name: config_name(job),
        value: "The next quorate compose up resolves this job's image tags again.\n".into(),
        labels: BTreeMap::from([(LABEL.to_owned(), job.to_owned())]),
        request_id: String::new(),
    };
    match Box::pin(context.client.create_config(request)).await.map_err(Failure::from) {
        Err(failure)
            if failure.exit == exit::CONFLICT && list(context, stack).await?.iter().any(|one| one == job) =>
        {
            Ok(())
        }
        created => created.map(drop),
    }
}

/// The jobs of the stack's namespace that have a record. None if the caller may not read configs, and so could not have made one.
pub(super) async fn list(context: &Context, stack: &Stack) -> Result<Vec<String>, Failure> {
    let selector = LABEL.to_owned();
    let request = ListConfigsRequest { namespace: stack.namespace.clone(), selector, ..Default::default() };
    match pages::configs(context, request).await {
        Ok(listed) => {
            Ok(listed.configs.iter().filter_map(|config| config.labels.get(LABEL)).cloned().collect())
        }
        Err(failure) if failure.exit == exit::DENIED => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

pub(super) async fn forget(context: &Context, stack: &Stack, job: &str) -> Result<(), Failure> {
    let namespace = stack.namespace.clone();
    let request = DeleteConfigRequest { namespace, name: config_name(job), ..Default::default() };
    match Box::pin(context.client.delete_config(request)).await {
        Err(error) if !has_reason(&error, Reason::ResourceNotFound) => Err(error.into()),
        _ => Ok(()),
    }
}
