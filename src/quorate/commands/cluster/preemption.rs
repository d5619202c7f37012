//! `cluster preemption`

use clap::{Args, ValueEnum};
use quorate_model::preemption::PRIORITY_GAP;
use quorate_wire::api::{GetPreemptionRequest, UpdatePreemptionRequest};

use crate::cli::context::Context;
use crate::cli::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  # Show the setting
  quorate cluster preemption
  # Let important jobs displace others when the cluster is full
  quorate cluster preemption on";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Setting {
    #[value(alias = "true", alias = "enable")]
    On,
    #[value(alias = "false", alias = "disable")]
    Off,
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PreemptionArgs {
    /// The new setting; omit it to show the current one
    #[arg(value_enum, ignore_case = true)]
    setting: Option<Setting>,
}

pub(super) async fn run(context: &Context, args: PreemptionArgs) -> Result<(), Failure> {
    let Some(setting) = args.setting else {
        let found = context.client.get_preemption(GetPreemptionRequest { read: context.read() }).await?;
        let (word, text) = describe(found.enabled());
        return context.written(&found, word, || text);
    };
    let enabled = Some(setting == Setting::On);
    let request_id = context.request_id(1)?;
    let request = UpdatePreemptionRequest { enabled, request_id, validate_only: false };
    let done = context.client.update_preemption(request).await?;
    let (word, text) = describe(done.enabled());
    context.written(&done, word, || text)
}

fn describe(enabled: bool) -> (&'static str, String) {
    if enabled {
        (
            "on",
            format!(
                "preemption is on: a task that does not fit stops tasks whose priority is at least {PRIORITY_GAP} lower"
            ),
        )
    } else {
        ("off", "preemption is off: a task that does not fit waits".to_owned())
    }
}
