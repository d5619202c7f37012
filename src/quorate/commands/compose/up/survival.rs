//! The last step of `up`: says whether the stack survives the loss of a machine, and waits for that if it was promised.

use std::time::Duration;

use quorate_base::Mono;
use quorate_client::ClientError;
use quorate_compose::Project;
use quorate_wire::api::{CheckStackRequest, PlanStackResponse, SurvivalReport, SurvivalVerdict};

use super::UpArgs;
use super::patience::Patience;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Progress;
use crate::cli::survival::unchecked;
use crate::cli::wait::display::{Display, announce, succeeded};
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::news;
use crate::commands::compose::plan::makes_promise;
use crate::render::style::Tint;
use crate::render::survival::{obstacles, possible_loss};
use crate::render::words::printable;

/// How long a summary that decides nothing may delay the command.
const SUMMARY_LIMIT: Duration = Duration::from_secs(3);
/// The time limit of one check during the wait.
const CHECK_LIMIT: Duration = Duration::from_secs(10);
/// Each check makes a manager run a simulation for every machine, so they are not repeated at once.
const INTERVAL: Duration = Duration::from_secs(1);
const HINT: &str = "quorate compose check    show what the loss of each machine would do";

/// What `up` does about survival once the services are up. `is_new` says whether the user may not know the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Nothing,
    /// Prints the managers' summary. This never fails.
    Summary {
        is_new: bool,
    },
    /// Waits until the promise holds.
    Promise {
        is_new: bool,
    },
}

impl Ending {
    pub(super) fn of(args: &UpArgs, project: &Project, plan: &PlanStackResponse) -> Self {
        if args.no_start || args.skips_survival {
            return Self::Nothing;
        }
        let forecast = plan.survival.as_ref().map(SurvivalReport::promise).unwrap_or_default();
        let is_promised = forecast != SurvivalVerdict::Unspecified || makes_promise(project);
        // The managers accept such a plan so that a fix can be deployed during an outage.
        let is_waived = forecast == SurvivalVerdict::Fails;
        // `up -d` is how Docker's users deploy, whereas `quorate run -d` asks not to wait.
        let may_wait = args.is_direct || !args.detach;
        // An earlier `up` that did not bring the stack up has ended before this step.
        let is_new = news::affects_survival(plan) || !news::was_healthy(plan);
        if is_promised && may_wait && !is_waived {
            Self::Promise { is_new }
        } else {
            Self::Summary { is_new }
        }
    }

    pub(super) const fn is_promise(self) -> bool {
        matches!(self, Self::Promise { .. })
    }

    /// `--timeout` counts from `began`.
    pub(super) async fn run(self, context: &Context, stack: &Stack, began: Mono) -> Result<(), Failure> {
        match self {
            Self::Nothing => {}
            Self::Summary { is_new } => match check(context, stack, SUMMARY_LIMIT).await {
                Ok(report) => summarize(context, &report, is_new),
                Err(error) => {
                    note(context, &format!("survival was not checked: {}", unchecked(error).message()))
                }
            },
            Self::Promise { is_new } => tokio::select! {
                report = Box::pin(await_promise(context, stack, began, is_new)) => {
                    summarize(context, &report?, is_new);
                }
                Ok(()) = tokio::signal::ctrl_c() => {
                    let message = format!("stopped waiting; stack {stack} is deployed, but not protected yet");
                    return Err(Failure::new(exit::INTERRUPTED, message).hint(HINT));
                }
            },
        }
        Ok(())
    }
}

/// Reads linearizably whatever `--consistency` says, because a state from before the write would pass for its result.
async fn check(context: &Context, stack: &Stack, limit: Duration) -> Result<SurvivalReport, ClientError> {
    let request =
        CheckStackRequest { namespace: stack.namespace.clone(), name: stack.name.clone(), read: None };
    let client = context.client.with_deadline(limit.min(context.wait_timeout()));
    Ok(client.check_stack(request).await?.report.unwrap_or_default())
}

fn note(context: &Context, text: &str) {
    announce(context, &context.global.style().dim("note:"), &printable(text));
}

/// People see a note when it is new or they ask for details. Programs get it every time.
fn shows_note(context: &Context, is_new: bool) -> bool {
    is_new || context.global.verbose > 0 || context.global.progress == Progress::Json
}

fn summarize(context: &Context, report: &SurvivalReport, is_new: bool) {
    let summary = printable(&report.summary);
    if report.verdict() == SurvivalVerdict::Survives {
        return succeeded(context, &summary);
    }
    let text = format!("{summary}; see quorate compose check");
    if report.promise() == SurvivalVerdict::Fails {
        announce(context, &context.global.style().tint(Tint::Warn, "warning:"), &text);
    } else if shows_note(context, is_new) {
        note(context, &text);
    }
}

async fn await_promise(
    context: &Context,
    stack: &Stack,
    began: Mono,
    is_new: bool,
) -> Result<SurvivalReport, Failure> {
    let waited = || context.clock.monotonic().since(began);
    let mut patience = Patience::new(context.global.timeout, context.wait_timeout(), waited());
    let mut display = Display::new(context);
    let mut must_state_loss = shows_note(context, is_new);
    loop {
        let checked = check(context, stack, CHECK_LIMIT).await.map_err(unchecked);
        let is_over = patience.is_over(checked.as_ref().ok(), waited());
        // Whatever is printed next takes the place of the progress lines.
        display.frame(context, Vec::new());
        let awaited = match checked {
            Ok(report) => {
                if must_state_loss && let Some(loss) = possible_loss(&report) {
                    note(context, &loss);
                    must_state_loss = false;
                }
                match report.promise() {
                    // No promise is left if, for example, all services were one-shots.
                    SurvivalVerdict::Survives | SurvivalVerdict::Unspecified => return Ok(report),
                    _ if is_over => return Err(unkept(stack, &report)),
                    _ => obstacles(&report).iter().map(|cause| cause.problem()).collect(),
                }
            }
            // The next leader carries on, and so does the wait.
            Err(failure) if failure.exit == exit::UNAVAILABLE && !is_over => {
                vec![printable(failure.message())]
            }
            Err(failure) => {
                return Err(
                    failure.detail(format!("stack {stack} was deployed, but its survival is not confirmed"))
                );
            }
        };
        show_progress(context, &mut display, &awaited);
        context.clock.sleep(INTERVAL).await;
    }
}

fn show_progress(context: &Context, display: &mut Display, awaited: &[String]) {
    let heading = "waiting until the stack survives the loss of a machine";
    let lines = awaited.iter().map(|what| format!("{} {what}", context.global.style().dim("…")));
    if !display.frame(context, [heading.to_owned()].into_iter().chain(lines).collect()) {
        display.line(context, format!("{heading}: {}", awaited.join("; ")));
    }
}

fn unkept(stack: &Stack, report: &SurvivalReport) -> Failure {
    let (code, outcome) = match report.promise() {
        SurvivalVerdict::Fails => (exit::FAILED, "would not survive the loss of a machine"),
        _ => (exit::UNAVAILABLE, "was not protected within the time limit; the cluster keeps working on it"),
    };
    let mut failure = Failure::new(code, format!("stack {stack} is deployed and was started, but {outcome}"));
    for cause in obstacles(report) {
        failure = failure.detail(cause.problem());
        if !cause.gap.remedy.is_empty() {
            failure = failure.detail(format!("  remedy: {}", printable(&cause.gap.remedy)));
        }
    }
    failure.hint(HINT)
}
