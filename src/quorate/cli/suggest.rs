//! Suggestions for job, node, manager and volume names that do not exist.

use quorate_jobfile::document::did_you_mean;
use quorate_wire::api::{Job, ListVolumesRequest};
use quorate_wire::status::Reason;

use super::complete::{budget, known_jobs, known_managers, known_nodes};
use super::context::Context;
use super::failure::Failure;
use super::pages;
use crate::render::stack::{service_name, stack_name};
use crate::render::words::job_name;

/// The commands for jobs that `compose` has for services, with the same arguments.
const COMPOSE_VERBS: [&str; 4] = ["logs", "ps", "restart", "stop"];
/// Maximum number of names in one suggestion.
const MAX_NAMES: usize = 3;

/// Adds a suggestion to a not-found error, if a manager returns the known names within [`budget`].
pub(crate) async fn suggest(context: &Context, failure: Failure) -> Failure {
    let Some((reason, name)) = failure.missing.clone() else { return failure };
    let hint = async {
        let known = match reason {
            Reason::JobNotFound => return job_hint(context, &name).await,
            Reason::NodeNotFound => known_nodes(&context.client).await.ok()?,
            Reason::ManagerNotFound => known_managers(&context.client).await.ok()?,
            _ => return None,
        };
        did_you_mean(&name, known.iter().map(String::as_str)).map(|meant| format!("did you mean {meant}?"))
    };
    match tokio::time::timeout(budget(), hint).await {
        Ok(Some(hint)) => failure.first_hint(hint),
        _ => failure,
    }
}

/// Like [`suggest`], for a volume. The error of a manager does not say which kind of resource is missing.
pub(crate) async fn suggest_volume(
    context: &Context,
    namespace: &str,
    name: &str,
    failure: Failure,
) -> Failure {
    let request = ListVolumesRequest { namespace: namespace.to_owned(), ..Default::default() };
    let listing = tokio::time::timeout(budget(), pages::volumes(context, request));
    let Ok(Ok(listed)) = Box::pin(listing).await else { return failure };
    let known: Vec<&str> = listed.volumes.iter().map(|volume| volume.name.as_str()).collect();
    match volume_hint(namespace, name, &known) {
        Some(hint) => failure.first_hint(hint),
        None => failure,
    }
}

/// Finds the volumes that have this name in a Compose file, or else a similar name.
fn volume_hint(namespace: &str, name: &str, known: &[&str]) -> Option<String> {
    let suffix = format!("_{name}");
    let of_stacks = known.iter().filter(|volume| volume.ends_with(&suffix));
    let of_stacks: Vec<String> =
        of_stacks.take(MAX_NAMES).map(|volume| job_name(namespace, volume)).collect();
    if of_stacks.is_empty() {
        let meant = did_you_mean(name, known.iter().copied())?;
        return Some(format!("did you mean {}?", job_name(namespace, meant)));
    }
    Some(format!("did you mean {}? A stack's volume is named STACK_VOLUME", of_stacks.join(" or ")))
}

/// `wanted` is `NAMESPACE/NAME`.
async fn job_hint(context: &Context, wanted: &str) -> Option<String> {
    let (namespace, _) = wanted.split_once('/')?;
    let known = match known_jobs(&context.client, String::new()).await {
        Ok(known) => known,
        // The caller may be confined to the namespace.
        Err(_) => known_jobs(&context.client, namespace.to_owned()).await.ok()?,
    };
    let verb = context.global.command_name.rsplit(' ').next().unwrap_or_default();
    in_stack(wanted, verb, &known)
        .or_else(|| job(wanted, &known).map(|meant| format!("did you mean {meant}?")))
}

/// Explains a name that is a stack's or one of its services'. `verb` is the last word of the command.
fn in_stack(wanted: &str, verb: &str, known: &[Job]) -> Option<String> {
    let (namespace, name) = wanted.split_once('/')?;
    let members = || known.iter().filter(|job| job.namespace == namespace && !stack_name(job).is_empty());
    let flag = if namespace == "default" { String::new() } else { format!(" -n {namespace}") };
    let compose = |stack: &str, verb: &str| format!("quorate{flag} compose -p {stack} {verb}");
    let has_counterpart = COMPOSE_VERBS.contains(&verb);
    let services: Vec<&Job> = members().filter(|job| service_name(job) == name).collect();
    let jobs: Vec<String> =
        services.iter().take(MAX_NAMES).map(|job| job_name(namespace, &job.name)).collect();
    let question = format!("did you mean {}?", jobs.join(" or "));
    match services.as_slice() {
        [] => members().any(|job| stack_name(job) == name).then(|| {
            let verb = if has_counterpart { verb } else { "ps" };
            format!("{}    {name} is a stack, not a job", compose(name, verb))
        }),
        [job] if has_counterpart => {
            Some(format!("{question} To name a service, use: {} {name}", compose(stack_name(job), verb)))
        }
        _ => Some(format!("{question} The job of a stack's service is named STACK-SERVICE")),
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

    #[test]
    fn the_name_of_a_volume_in_a_compose_file_leads_to_the_volume() {
        let known = ["blog_data", "media", "shop_data", "shop_metadata"];
        let hint = |namespace, name| volume_hint(namespace, name, &known).unwrap_or_default();
        assert_eq!(
            hint("default", "data"),
            "did you mean blog_data or shop_data? A stack's volume is named STACK_VOLUME"
        );
        assert_eq!(hint("test", "meida"), "did you mean test/media?");
        assert_eq!(hint("default", "cache"), "");
    }

    #[test]
    fn a_service_or_a_stack_leads_to_its_job_or_to_compose() {
        let member = |namespace: &str, stack: &str, service: &str| {
            let spec =
                serde_json::json!({"jobOptions": {"stack": stack}, "labels": {"quorate.service": service}});
            let job = serde_json::json!({"namespace": namespace, "name": format!("{stack}-{service}"), "spec": spec});
            serde_json::from_value::<Job>(job).unwrap()
        };
        let known = [
            member("default", "shop", "web"),
            member("default", "shop", "db"),
            member("default", "blog", "db"),
            member("test", "shop", "api"),
        ];
        let hint = |wanted, verb| in_stack(wanted, verb, &known).unwrap_or_default();
        assert_eq!(
            hint("default/web", "logs"),
            "did you mean shop-web? To name a service, use: quorate compose -p shop logs web"
        );
        assert!(hint("default/web", "history").starts_with("did you mean shop-web? The job of"));
        assert!(hint("default/db", "logs").starts_with("did you mean shop-db or blog-db? "));
        assert_eq!(
            hint("test/shop", "status"),
            "quorate -n test compose -p shop ps    shop is a stack, not a job"
        );
        assert_eq!(hint("default/api", "logs"), "");
    }
}
