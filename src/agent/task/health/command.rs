//! Runs the command of an exec probe or a hook.

use std::time::Duration;

use nix::sys::signal::Signal;
use quorate_base::format_duration;
use quorate_model::health::hook_timeout;
use quorate_model::options::Hook;
use quorate_runtime::streams::{Exec, ExecInput, ExecOutput};
use quorate_runtime::within;
use quorate_wire::agent::ExecOrder;
use quorate_wire::status::Reason;
use tokio::sync::mpsc;

use super::{Attempt, MAX_OUTPUT, Target, with_output};

/// After a timeout, how long the runtime may take to respond, and then to kill the command.
const CLEANUP: Duration = Duration::from_secs(3);

/// Runs `command` in the container, and kills it after `timeout`.
pub(crate) async fn run(target: &Target, command: &[String], timeout: Duration) -> Attempt {
    execute(target, ExecOrder { command: command.to_vec(), ..ExecOrder::default() }, timeout).await
}

/// Runs a hook with its own settings and time limit.
pub(crate) async fn run_hook(target: &Target, hook: &Hook) -> Attempt {
    let Hook { exec, user, privileged, workdir, env, timeout: _ } = hook.clone();
    let order = ExecOrder { command: exec, user, privileged, workdir, env, ..ExecOrder::default() };
    execute(target, order, hook_timeout(hook)).await
}

async fn execute(target: &Target, order: ExecOrder, timeout: Duration) -> Attempt {
    let Target { runtime, work, clock, .. } = target;
    let (signals, input) = mpsc::channel(1);
    let (output, mut chunks) = mpsc::channel(4);
    let exec = runtime.exec(Exec { unit: &work.unit, spec: &work.spec, order, input, output });
    let collect = async {
        let mut text: Vec<u8> = Vec::new();
        while let Some(chunk) = chunks.recv().await {
            if let ExecOutput::Stdout(bytes) | ExecOutput::Stderr(bytes) = chunk {
                text.extend(bytes.iter().take(MAX_OUTPUT - text.len()));
            }
        }
        text
    };
    let mut running = std::pin::pin!(futures::future::join(exec, collect));
    match within(clock, timeout, &mut running).await {
        Some((Ok(0), _)) => Some(Ok(())),
        Some((Ok(code), text)) => Some(Err(with_output(format!("exit {code}"), &text, &target.secrets))),
        Some((Err(error), _)) if error.reason == Reason::AgentUnreachable => None,
        Some((Err(error), _)) => Some(Err(error.message)),
        None => {
            // A hung engine must not get healthy containers restarted.
            let responds = matches!(within(clock, CLEANUP, runtime.inspect(&work.unit)).await, Some(Ok(_)));
            let _exited = signals.try_send(ExecInput::Signal(Signal::SIGKILL));
            within(clock, CLEANUP, running).await;
            responds.then(|| Err(format!("timed out after {}", format_duration(timeout))))
        }
    }
}
