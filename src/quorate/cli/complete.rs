//! Dynamic shell completion with names from the cluster. Errors produce no candidates.

use std::future::Future;
use std::time::Duration;

use clap_complete::CompletionCandidate;
use quorate_client::{Client, ClientError};
use quorate_wire::api::{Job, ListJobsRequest, ListManagersRequest, ListNodesRequest, ListTasksRequest};

use super::context::{quick_client, stale};
use crate::render::task;
use crate::render::words::job_name;

/// Environment variable that marks a completion request.
pub(crate) const REQUEST_VARIABLE: &str = "QUORATE_COMPLETE";
const DEFAULT_BUDGET: Duration = Duration::from_millis(300);
const MAX_NAMES: u32 = 500;

/// Time limit for fetching completions or spelling suggestions. A distant or busy cluster needs more than the default.
pub(crate) fn budget() -> Duration {
    let configured = std::env::var("QUORATE_LOOKUP_TIMEOUT").ok();
    // Completion has no place for an error, so a malformed value counts as none.
    configured.and_then(|text| quorate_base::time::parse_duration(&text).ok()).unwrap_or(DEFAULT_BUDGET)
}

/// Jobs.
pub(crate) fn jobs() -> Vec<CompletionCandidate> {
    names(job_names)
}

/// Tasks, by job and slot.
pub(crate) fn tasks() -> Vec<CompletionCandidate> {
    names(task_names)
}

/// Jobs and their tasks.
pub(crate) fn jobs_and_tasks() -> Vec<CompletionCandidate> {
    names(|client, namespace| async move {
        let (jobs, tasks) =
            tokio::try_join!(job_names(client.clone(), namespace.clone()), task_names(client, namespace))?;
        Ok(jobs.into_iter().chain(tasks).collect())
    })
}

async fn job_names(client: Client, namespace: String) -> Result<Vec<String>, ClientError> {
    let given = !namespace.is_empty();
    let jobs = known_jobs(&client, namespace).await?;
    let name = |job: &Job| if given { job.name.clone() } else { job_name(&job.namespace, &job.name) };
    Ok(jobs.iter().map(name).collect())
}

/// Reads the pages of a list until it has [`MAX_NAMES`] items. Large items make pages short.
macro_rules! first_items {
    ($client:ident.$call:ident($request:expr).$field:ident) => {{
        let mut request = $request;
        let mut items = Vec::new();
        loop {
            let page = $client.$call(request.clone()).await?;
            items.extend(page.$field);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() || items.len() >= MAX_NAMES as usize {
                break items;
            }
        }
    }};
}

async fn task_names(client: Client, namespace: String) -> Result<Vec<String>, ClientError> {
    let request = ListTasksRequest { namespace, page_size: MAX_NAMES, read: stale(), ..Default::default() };
    Ok(first_items!(client.list_tasks(request).tasks).iter().map(task::name).collect())
}

/// Lists about [`MAX_NAMES`] jobs at most.
pub(crate) async fn known_jobs(client: &Client, namespace: String) -> Result<Vec<Job>, ClientError> {
    let request = ListJobsRequest { namespace, page_size: MAX_NAMES, read: stale(), ..Default::default() };
    Ok(first_items!(client.list_jobs(request).jobs))
}

/// Lists about [`MAX_NAMES`] node names at most.
pub(crate) async fn known_nodes(client: &Client) -> Result<Vec<String>, ClientError> {
    let request = ListNodesRequest { page_size: MAX_NAMES, read: stale(), ..Default::default() };
    Ok(first_items!(client.list_nodes(request).nodes).into_iter().map(|node| node.name).collect())
}

/// Managers.
pub(crate) fn managers() -> Vec<CompletionCandidate> {
    names(|client, _| async move { known_managers(&client).await })
}

/// The names of the managers.
pub(crate) async fn known_managers(client: &Client) -> Result<Vec<String>, ClientError> {
    let response = client.list_managers(ListManagersRequest { read: stale() }).await?;
    Ok(response.managers.into_iter().map(|manager| manager.name).collect())
}

/// Nodes.
pub(crate) fn nodes() -> Vec<CompletionCandidate> {
    names(|client, _| async move { known_nodes(&client).await })
}

/// Runs `ask` against the managers and namespace selected by the partial command line.
fn names<F>(ask: impl FnOnce(Client, String) -> F) -> Vec<CompletionCandidate>
where
    F: Future<Output = Result<Vec<String>, ClientError>>,
{
    let words: Vec<String> = std::env::args_os()
        .map(|word| word.to_string_lossy().into_owned())
        .skip_while(|word| word != "--")
        .skip(1)
        .collect();
    let option = |short, long, variable: &str| {
        flag(&words, short, long).or_else(|| std::env::var(variable).ok()).filter(|value| !value.is_empty())
    };
    let context = option(None, "--context", "QUORATE_CONTEXT");
    let managers = option(Some("-m"), "--manager", "QUORATE_MANAGERS").unwrap_or_default();
    let managers: Vec<String> =
        managers.split(',').filter(|one| !one.is_empty()).map(str::to_owned).collect();
    let namespace = option(Some("-n"), "--namespace", "QUORATE_NAMESPACE").unwrap_or_default();
    let Ok(runtime) = super::runtime() else { return Vec::new() };
    let found = runtime.block_on(async {
        let client = quick_client(context.as_deref(), &managers, budget()).ok()?;
        tokio::time::timeout(budget(), ask(client, namespace)).await.ok()?.ok()
    });
    found.unwrap_or_default().into_iter().map(CompletionCandidate::new).collect()
}

/// The last value of a flag on a partial command line.
fn flag(words: &[String], short: Option<&str>, long: &str) -> Option<String> {
    words.iter().enumerate().rev().find_map(|(at, word)| {
        if Some(word.as_str()) == short || word == long {
            return words.get(at + 1).cloned();
        }
        word.strip_prefix(long)?.strip_prefix('=').map(str::to_owned)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_from_a_partial_line() {
        let words: Vec<String> =
            "quorate -m a:1 ps --context=prod --manager b:1 web".split(' ').map(str::to_owned).collect();
        assert_eq!(flag(&words, Some("-m"), "--manager").as_deref(), Some("b:1"));
        assert_eq!(flag(&words, None, "--context").as_deref(), Some("prod"));
        assert_eq!(flag(&words, Some("-n"), "--namespace"), None);
        assert_eq!(flag(&["-m".to_owned()], Some("-m"), "--manager"), None);
    }
}
