//! Spelling suggestions for job, node and manager names.

use quorate_jobfile::document::did_you_mean;
use quorate_wire::api::Job;
use quorate_wire::status::Reason;

use super::complete::{budget, known_jobs, known_managers, known_nodes};
use super::context::Context;
use super::failure::Failure;
use crate::render::words::job_name;

/// Adds a suggestion to a not-found error, if a manager returns the known names within [`budget`].
pub(crate) async fn suggest(context: &Context, failure: Failure) -> Failure {
    let Some((reason, name)) = failure.missing.clone() else { return failure };
    let meant = async {
        match reason {
            Reason::JobNotFound => job(&name, &known_jobs(&context.client, String::new()).await.ok()?),
            Reason::NodeNotFound => {
                let nodes = known_nodes(&context.client).await.ok()?;
                did_you_mean(&name, nodes.iter().map(String::as_str)).map(str::to_owned)
            }
            Reason::ManagerNotFound => {
                let managers = known_managers(&context.client).await.ok()?;
                did_you_mean(&name, managers.iter().map(String::as_str)).map(str::to_owned)
            }
            _ => None,
        }
    };
    match tokio::time::timeout(budget(), meant).await {
        Ok(Some(meant)) => failure.first_hint(format!("did you mean {meant}?")),
        _ => failure,
    }
}

/// Finds a similar name in the same namespace, or the same name in another namespace.
fn job(wanted: &str, known: &[Job]) -> Option<String> {
    let (namespace, name) = wanted.split_once('/')?;
    let here = known.iter().filter(|job| job.namespace == namespace).map(|job| job.name.as_str());
    let elsewhere = || known.iter().find(|job| job.name == name).map(|job| job_name(&job.namespace, name));
    did_you_mean(name, here).map(|name| job_name(namespace, name)).or_else(elsewhere)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_namespace_is_preferred() {
        let one = |namespace: &str, name: &str| Job {
            namespace: namespace.into(),
            name: name.into(),
            ..Job::default()
        };
        let known = [one("default", "web"), one("shop", "web"), one("shop", "api"), one("shop", "wbe")];
        assert_eq!(job("default/wbe", &known).as_deref(), Some("web"));
        assert_eq!(job("shop/apy", &known).as_deref(), Some("shop/api"));
        assert_eq!(job("default/api", &known).as_deref(), Some("shop/api"));
        assert_eq!(job("default/database", &known), None);
    }
}
