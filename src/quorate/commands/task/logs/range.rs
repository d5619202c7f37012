//! The flags that select part of a log, and the two meanings of `-n`.

use clap::Args;
use quorate_base::Timestamp;
use quorate_wire::api::{CheckAccessRequest, ListJobsRequest};
use quorate_wire::status::Reason;

use crate::cli::context::{Context, name};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::time::time_arg;
use crate::cli::wait::has_reason;

#[derive(Debug, Args)]
pub(crate) struct RangeArgs {
    /// Show only output since this time: an age such as 10m, a date in UTC, or an RFC 3339 or Unix time
    #[arg(long, value_name = "TIME", value_parser = time_arg)]
    since: Option<Timestamp>,
    /// Show only output before this time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = time_arg)]
    until: Option<Timestamp>,
    /// Show only this many of the last lines of each task [default: all]
    #[arg(long, value_name = "LINES", value_parser = tail_arg, allow_negative_numbers = true)]
    tail: Option<Tail>,
    /// Same as --tail for a number, unless a namespace of that name has jobs; otherwise same as --namespace
    #[arg(short = 'n', value_name = "LINES|NAMESPACE", allow_negative_numbers = true)]
    lines_or_namespace: Vec<String>,
    /// Namespace to use
    // Replaces the global flag, which would claim -n.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

/// Part of a log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Range {
    pub(super) since: Option<Timestamp>,
    pub(super) until: Option<Timestamp>,
    pub(super) tail: Option<u32>,
}

impl Range {
    /// What is left for a log that is opened later: everything from `start` on.
    pub(crate) fn rest(self, start: Option<Timestamp>) -> Self {
        Self { since: self.since.max(start), until: self.until, tail: None }
    }

    pub(crate) const fn has_tail(self) -> bool {
        self.tail.is_some()
    }
}

/// A number of lines, or all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Tail(Option<u32>);

fn tail_arg(text: &str) -> Result<Tail, &'static str> {
    match text {
        "all" | "-1" => Ok(Tail(None)),
        number => number.parse().map(Some).map(Tail).or(Err("expected a number, or all")),
    }
}

impl RangeArgs {
    /// The range, and the context with the namespace that the flags select.
    ///
    /// `-n` is the namespace in all other commands and the tail in Docker's. A number can be either, so the cluster
    /// decides: a script that reads the namespace `5` keeps doing so.
    pub(crate) async fn resolve(&self, context: &Context) -> Result<(Context, Range), Failure> {
        let (numbers, names): (Vec<&String>, Vec<&String>) =
            self.lines_or_namespace.iter().partition(|text| tail_arg(text).is_ok());
        // The parser also puts the global flag's value here, which may be only the environment's default.
        let default = std::env::var("QUORATE_NAMESPACE").ok();
        let has_namespace = self.namespace.is_some() && self.namespace != default;
        let (namespace, tail) = match (names.as_slice(), numbers.as_slice()) {
            ([], []) => (None, self.tail),
            ([text], []) => (Some(*text), self.tail),
            ([], [text]) if !has_namespace && (self.tail.is_some() || is_in_use(context, text).await?) => {
                (Some(*text), self.tail)
            }
            ([], [text]) if self.tail.is_none() => (None, tail_arg(text).ok()),
            ([other], [text]) if self.tail.is_none() => (Some(*other), tail_arg(text).ok()),
            _ => {
                return Err(Failure::new(
                    exit::USAGE,
                    "-n is ambiguous here: use --namespace and --tail, each once",
                ));
            }
        };
        let namespace = namespace.map(|text| name("--namespace", text)).transpose()?;
        let range = Range { since: self.since, until: self.until, tail: tail.and_then(|tail| tail.0) };
        Ok((context.in_namespace(namespace.or_else(|| context.namespace.clone())), range))
    }
}

/// Whether there is a namespace of this name in which the caller could read a log.
async fn is_in_use(context: &Context, text: &str) -> Result<bool, Failure> {
    let Ok(namespace) = name("--namespace", text).map(|name| name.to_string()) else { return Ok(false) };
    let request = ListJobsRequest {
        namespace: namespace.clone(),
        page_size: 1,
        read: context.read(),
        ..Default::default()
    };
    match context.client.list_jobs(request).await {
        Ok(response) => Ok(!response.jobs.is_empty()),
        Err(error) if has_reason(&error, Reason::PermissionDenied) => {
            let request = CheckAccessRequest { verb: "read".into(), resource: "log".into(), namespace };
            Ok(context.client.check_access(request).await?.allowed)
        }
        Err(error) => Err(error.into()),
    }
}
