//! `quota`

use clap::{Args, Subcommand};
use quorate_model::Invalid;
use quorate_model::caps::Cap;
use quorate_model::quantity::{parse_cpu, parse_memory};
use quorate_model::quota::{CPU, DEVICE_PREFIX, JOBS, MEMORY, TASKS, check_resource};
use quorate_wire::api::{self, Quota};

use crate::cli::context::{Context, name};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::render::caps::{self, Shown};
use crate::render::quota::{details, table};

const SET_EXAMPLES: &str = "\
Examples:
  # Limit what the jobs of a namespace may reserve
  quorate quota set shop --cpu 8 --memory 16GiB --tasks 50 --device gpu=2
  # Remove one limit and keep the others
  quorate quota set shop --tasks unlimited
  # Raise one of the caps that every namespace has, and return another to its default
  quorate quota set shop --cap ports=4096 --cap config-bytes=default";

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Set limits of a namespace; running tasks are not affected
    #[command(alias = "create", after_help = SET_EXAMPLES)]
    Set(SetArgs),
    /// List quotas and caps with their usage
    #[command(after_help = "Examples:\n  # See which namespaces are full\n  quorate quota ls")]
    Ls,
    /// Show a namespace's limits and usage by job
    #[command(after_help = "Examples:\n  # See which jobs use the quota\n  quorate quota inspect shop")]
    Inspect {
        /// The namespace [default: the current one]
        #[arg(value_name = "NAMESPACE")]
        target: Option<String>,
    },
    /// Remove all limits of a namespace
    #[command(after_help = "Examples:\n  # Make a namespace unlimited\n  quorate quota rm shop")]
    Rm {
        /// The namespace
        #[arg(value_name = "NAMESPACE")]
        target: String,
    },
}

#[derive(Debug, Default, Args)]
pub(crate) struct SetArgs {
    /// The namespace [default: the current one]
    #[arg(value_name = "NAMESPACE")]
    target: Option<String>,
    /// Reserved cores, such as 8 or 500m, or unlimited
    #[arg(long, value_name = "CORES", allow_negative_numbers = true)]
    cpu: Option<String>,
    /// Reserved memory, such as 16GiB, or unlimited
    #[arg(long, value_name = "SIZE", allow_negative_numbers = true)]
    memory: Option<String>,
    /// Concurrent tasks, or unlimited
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    tasks: Option<String>,
    /// Active jobs, or unlimited
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    jobs: Option<String>,
    /// Devices of one kind, such as gpu=2 or gpu=unlimited; repeatable
    #[arg(long = "device", value_name = "NAME=COUNT", value_delimiter = ',')]
    devices: Vec<String>,
    /// A cap, such as ports=4096, config-bytes=128MiB or ports=default; repeatable
    #[arg(long = "cap", value_name = "NAME=AMOUNT", value_delimiter = ',')]
    caps: Vec<String>,
}

pub(super) async fn run(context: &Context, command: QuotaCommand) -> Result<(), Failure> {
    match command {
        QuotaCommand::Set(args) => Box::pin(set(context, &args)).await,
        QuotaCommand::Ls => Box::pin(list(context)).await,
        QuotaCommand::Inspect { target } => Box::pin(inspect(context, target.as_deref())).await,
        QuotaCommand::Rm { target } => Box::pin(remove(context, &target)).await,
    }
}

fn namespace(context: &Context, given: Option<&str>) -> Result<String, Failure> {
    given.map_or_else(|| Ok(context.listed_namespace()), |text| Ok(name("namespace", text)?.to_string()))
}

/// Parses the value of a flag. `None` means unlimited.
fn limit(flag: &str, resource: &str, text: &str) -> Result<Option<u64>, Invalid> {
    let parsed = match resource {
        _ if text.trim().eq_ignore_ascii_case("unlimited") => return Ok(None),
        CPU => parse_cpu(flag, text),
        MEMORY => parse_memory(flag, text),
        _ => text
            .trim()
            .parse::<u64>()
            .map_err(|_| Invalid::new(flag, format!("invalid count {text:?}: use 0 or more, or unlimited"))),
    };
    parsed.map(Some)
}

/// Parses the value of `--cap`. `None` means the default.
fn cap(text: &str) -> Result<(Cap, Option<u64>), Invalid> {
    let invalid = |why: String| Invalid::new("--cap", why);
    let (name, amount) = text
        .split_once('=')
        .ok_or_else(|| invalid(format!("invalid cap {text:?}: use NAME=AMOUNT, such as ports=4096")))?;
    let cap = Cap::named(&name.trim().to_ascii_lowercase()).ok_or_else(|| {
        let known: Vec<&str> = Cap::ALL.iter().map(|cap| cap.name()).collect();
        invalid(format!("unknown cap {name:?}: use {}", known.join(", ")))
    })?;
    if amount.trim().eq_ignore_ascii_case("default") {
        return Ok((cap, None));
    }
    let amount = limit("--cap", if cap.is_bytes() { MEMORY } else { cap.name() }, amount)?;
    Ok((cap, Some(amount.unwrap_or(u64::MAX))))
}

fn changes(args: &SetArgs) -> Result<api::SetQuotaRequest, Invalid> {
    let mut given = Vec::new();
    for (resource, text) in
        [(CPU, &args.cpu), (MEMORY, &args.memory), (TASKS, &args.tasks), (JOBS, &args.jobs)]
    {
        if let Some(text) = text {
            given.push((resource.to_owned(), limit(&format!("--{resource}"), resource, text)?));
        }
    }
    for text in &args.devices {
        let malformed =
            || Invalid::new("--device", format!("invalid limit {text:?}: use NAME=COUNT, such as gpu=2"));
        let (device, count) = text.split_once('=').ok_or_else(malformed)?;
        let resource = format!("{DEVICE_PREFIX}{}", device.trim().to_ascii_lowercase());
        check_resource("--device", &resource)?;
        if given.iter().any(|(known, _)| *known == resource) {
            return Err(Invalid::new("--device", format!("{} is given twice", device.trim())));
        }
        let count = limit("--device", &resource, count)?;
        given.push((resource, count));
    }
    for text in &args.caps {
        let (cap, amount) = cap(text)?;
        if given.iter().any(|(known, _)| known == cap.name()) {
            return Err(Invalid::new("--cap", format!("{} is given twice", cap.name())));
        }
        given.push((cap.name().to_owned(), amount));
    }
    let mut request = api::SetQuotaRequest::default();
    for (resource, limit) in given {
        match limit {
            Some(limit) => _ = request.limits.insert(resource, limit),
            None => request.remove.push(resource),
        }
    }
    Ok(request)
}

async fn set(context: &Context, args: &SetArgs) -> Result<(), Failure> {
    let mut request = changes(args).map_err(|invalid| Failure::new(exit::INVALID, invalid.to_string()))?;
    if request.limits.is_empty() && request.remove.is_empty() {
        return Err(Failure::new(exit::USAGE, "no limit was given")
            .hint("add --cpu, --memory, --tasks, --jobs, --device or --cap"));
    }
    request.namespace = namespace(context, args.target.as_deref())?;
    request.request_id = context.request_id(1)?;
    let done = context.client.set_quota(request).await?;
    // The leader has yet to give waiting jobs the new room.
    let quota = Quota { waiting_nodes: Default::default(), ..done.quota.clone().unwrap_or_default() };
    let layout = context.printer.layout(&ListArgs::default());
    let text = details(&quota, &[], &layout)
        .and_then(|text| caps::append(text, done.caps.as_slice(), Shown::Changed, &layout));
    let text = text.map_err(|why| Failure::new(exit::ERROR, why))?;
    context.written(&done, &quota.namespace, || text)
}

async fn inspect(context: &Context, target: Option<&str>) -> Result<(), Failure> {
    let request = api::GetQuotaRequest { namespace: namespace(context, target)?, read: context.read() };
    let found = context.client.get_quota(request).await?;
    let quota = found.quota.clone().unwrap_or_default();
    let layout = context.printer.layout(&ListArgs::default());
    let text = details(&quota, &found.jobs, &layout)
        .and_then(|text| caps::append(text, found.caps.as_slice(), Shown::All, &layout));
    let text = text.map_err(|why| Failure::new(exit::ERROR, why))?;
    context.written(&found, &quota.namespace, || text)
}

async fn list(context: &Context) -> Result<(), Failure> {
    let request = api::ListQuotasRequest { namespace: context.listed_namespace(), read: context.read() };
    let all = context.client.list_quotas(request).await?;
    let printer = &context.printer;
    let name = |quota: &Quota| quota.namespace.clone();
    printer.list(&all, &all.quotas, name, || {
        let layout = printer.layout(&ListArgs::default());
        caps::append(table(&all.quotas, &layout)?, &all.caps, Shown::Summary(&all.default_caps), &layout)
    })
}

async fn remove(context: &Context, target: &str) -> Result<(), Failure> {
    let namespace = namespace(context, Some(target))?;
    let request =
        api::DeleteQuotaRequest { namespace: namespace.clone(), request_id: context.request_id(1)? };
    let done = context.client.delete_quota(request).await?;
    context.written(&done, &namespace, || format!("namespace {namespace}: quota removed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices(texts: &[&str]) -> SetArgs {
        SetArgs { devices: texts.iter().map(ToString::to_string).collect(), ..SetArgs::default() }
    }

    #[test]
    fn zero_is_a_limit_and_unlimited_removes_one() {
        let args =
            SetArgs { cpu: Some("1.5".into()), jobs: Some(" Unlimited".into()), ..devices(&[" GPU = 0"]) };
        let request = changes(&args).unwrap();
        assert_eq!(Vec::from_iter(request.limits), [("cpu".to_owned(), 1500), ("device/gpu".to_owned(), 0)]);
        assert_eq!(request.remove, ["jobs"]);
    }

    #[test]
    fn a_cap_is_set_lifted_or_returned_to_its_default() {
        let caps = |texts: &[&str]| {
            changes(&SetArgs { caps: texts.iter().map(ToString::to_string).collect(), ..SetArgs::default() })
        };
        let request = caps(&["Config-Bytes = 1MiB", "ports=default", "routes=unlimited"]).unwrap();
        assert_eq!(
            Vec::from_iter(request.limits),
            [("config-bytes".to_owned(), 1 << 20), ("routes".to_owned(), u64::MAX)]
        );
        assert_eq!(request.remove, ["ports"]);
        for texts in [&["ports"][..], &["cpu=1"], &["ports=-1"], &["ports=1", "ports=2"]] {
            assert_eq!(caps(texts).unwrap_err().path, "--cap", "{texts:?}");
        }
    }

    #[test]
    fn a_malformed_limit_names_its_flag() {
        for texts in [&["gpu"][..], &["=1"], &["gpu=-1"], &["gpu=1.5"], &["gpu=1", "gpu=2"]] {
            assert_eq!(changes(&devices(texts)).unwrap_err().path, "--device", "{texts:?}");
        }
    }
}
