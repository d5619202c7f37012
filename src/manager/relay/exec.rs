//! `Exec`.

use std::{collections::BTreeMap, convert::Infallible};

use futures::StreamExt as _;
use quorate_base::tasks::TaskKind;
use quorate_model::{Invalid, RuntimeKind};
use quorate_state::State;
use quorate_wire::{
    agent::{self as agent, relay_order::Order, relay_request, relay_response},
    api::{self as pb, exec_request, exec_response, task_service_client::TaskServiceClient},
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Placed, Relays, STALL_TIMEOUT,
    forward::{StreamKind, first_message, may_have_run},
    node_permit, running, signal_name,
};
use crate::{
    access,
    agents::dispatcher::relay::{Link, Listener, Speaker},
    request::{
        invalid,
        output::{Disconnected, Output, ResponseStream},
    },
};

/// Maximum combined size of the command and its environment.
const MAX_BYTES: usize = 64 << 10;
/// Maximum terminal rows or columns.
const MAX_CELLS: u32 = 1000;

impl Relays {
    /// Runs a command in a task's container, through the leader.
    pub(crate) async fn exec(
        &self,
        request: Request<Streaming<pb::ExecRequest>>,
    ) -> Result<Response<ResponseStream<pb::ExecResponse>>, Status> {
        let leader = self.router.leader(&request).await?;
        let mut inbound = request.into_inner();
        let Some(exec_request::Body::Start(start)) = first_message(&mut inbound).await?.body else {
            return Err(wrong("body", "the first message must be a start message").into());
        };
        check(&start)?;
        match leader {
            Some(leader) => {
                let first = pb::ExecRequest { body: Some(exec_request::Body::Start(start)) };
                let request = self.router.forwarded(self.forward_input(first, inbound));
                let call = async |channel| TaskServiceClient::new(channel).exec(request).await;
                leader.stream(StreamKind::Command, call).await
            }
            None => Ok(Response::new(self.run(start, inbound).await?)),
        }
    }

    async fn run(
        &self,
        start: pb::ExecStart,
        inbound: Streaming<pb::ExecRequest>,
    ) -> Result<ResponseStream<pb::ExecResponse>, ApiError> {
        let leading = self.on_duty().await?;
        let (placed, meta) = {
            let view = self.core.view(None).await?;
            let placed = running(&view, &start.task)?;
            // The slot may have a newer task than the one that was authorized.
            view.spec_of(&placed.task).map_or(Ok(()), |spec| access::check_spec(&view, spec))?;
            super::select::check_container(&view, &placed.task, &start.container)?;
            check_support(&view, &placed, &start)?;
            (placed, Some(self.core.meta(&view)))
        };
        let permit = self.permit()?;
        let caller = access::caller_key();
        let on_node = node_permit(&self.node_commands, caller.as_deref(), &placed.name, "commands")?;
        self.router.audit_start().await?;
        let call = access::current();
        let started =
            pb::ExecStarted { meta, task: placed.task.id.to_string(), node: placed.name.to_string() };
        let kind = if start.main_process { Order::MainProcess } else { Order::Exec };
        let order = kind(order(placed.task.id.0, start));
        let link = self.dispatcher.open_relay(placed.node, &placed.name, order).await?;
        let (output, responses) = Output::or_else(STALL_TIMEOUT, || may_have_run("leadership was lost"));
        leading.group.spawn(TaskKind::best_effort("exec"), async move {
            let outcome = relay_session(link, inbound, output, started).await;
            if let Some((call, outcome)) = call.zip(outcome) {
                call.finish(outcome.as_ref().map(|code| format!("exit code {code}")));
            }
            drop((permit, on_node));
            Ok::<(), Infallible>(())
        });
        Ok(responses)
    }
}

/// Relays both directions and returns the exit code, or `None` if the client disconnects.
async fn relay_session(
    link: Link,
    inbound: Streaming<pb::ExecRequest>,
    mut output: Output<pb::ExecResponse>,
    started: pb::ExecStarted,
) -> Option<Result<i32, ApiError>> {
    let (speaker, mut listener) = link.split();
    let hearing = hear(&mut listener, &mut output, started);
    let ended = tokio::select! {
        ended = hearing => Some(ended),
        // Dropping the relay ends the command.
        () = relay_input(&speaker, inbound) => None,
    };
    let outcome = match ended? {
        Ok(code) => Ok(code),
        Err(Ended::Failed(error)) => Err(error),
        Err(Ended::Disconnected) => return None,
    };
    output.end(outcome.clone().err());
    Some(outcome)
}

enum Ended {
    Disconnected,
    Failed(ApiError),
}

impl From<Disconnected> for Ended {
    fn from(_: Disconnected) -> Self {
        Self::Disconnected
    }
}

async fn hear(
    listener: &mut Listener,
    output: &mut Output<pb::ExecResponse>,
    started: pb::ExecStarted,
) -> Result<i32, Ended> {
    use relay_request::Body as AgentMessage;
    let mut started = Some(started);
    loop {
        let received = tokio::select! {
            received = listener.hear() => received.map_err(Ended::Failed)?,
            () = output.closed() => return Err(Ended::Disconnected),
        };
        let body = match received {
            Some(AgentMessage::Started(_)) => started.take().map(exec_response::Body::Started),
            Some(AgentMessage::Stdout(bytes)) => Some(exec_response::Body::Stdout(bytes)),
            Some(AgentMessage::Stderr(bytes)) => Some(exec_response::Body::Stderr(bytes)),
            Some(AgentMessage::ExitCode(code)) => {
                output.send(pb::ExecResponse { body: Some(exec_response::Body::ExitCode(code)) }).await?;
                return Ok(code);
            }
            None => {
                let text = "the agent closed the stream before the command exited";
                return Err(Ended::Failed(ApiError::new(Reason::AgentUnreachable, text)));
            }
            Some(_) => None,
        };
        if body.is_some() {
            output.send(pb::ExecResponse { body }).await?;
        }
    }
}

/// Relays input to the agent. Returns when the client disconnects, but not when it half-closes.
async fn relay_input(speaker: &Speaker, mut inbound: Streaming<pb::ExecRequest>) {
    while let Some(message) = inbound.next().await {
        let body = match message.map(|m| m.body) {
            Ok(Some(exec_request::Body::Stdin(bytes))) => relay_response::Body::Stdin(bytes),
            Ok(Some(exec_request::Body::StdinClosed(closed))) => relay_response::Body::StdinClosed(closed),
            Ok(Some(exec_request::Body::Resize(size))) => {
                let rows = size.rows.min(MAX_CELLS);
                let columns = size.columns.min(MAX_CELLS);
                relay_response::Body::Resize(agent::RelayResize { rows, columns })
            }
            Ok(Some(exec_request::Body::Signal(signal))) => match signal_name("signal", &signal) {
                Ok(signal) => relay_response::Body::Signal(signal),
                // Ignore an unknown signal rather than terminate the command.
                Err(_) => continue,
            },
            Ok(Some(exec_request::Body::Start(_)) | None) => continue,
            // The call was cancelled.
            Err(_) => return,
        };
        if !speaker.say(body).await {
            break;
        }
    }
    // The command keeps running after a half-close.
    std::future::pending().await
}

fn wrong(path: &str, why: &str) -> ApiError {
    invalid(Invalid::new(path, why))
}

fn check(start: &pb::ExecStart) -> Result<(), ApiError> {
    if start.main_process {
        return check_main_process(start);
    }
    if start.command.first().is_none_or(String::is_empty) {
        return Err(wrong("start.command", "required: the program and its arguments"));
    }
    let bytes = start.command.iter().map(String::len).sum::<usize>()
        + start.env.iter().map(|(k, v)| k.len() + v.len()).sum::<usize>();
    if bytes > MAX_BYTES {
        return Err(wrong("start.command", &format!("command and env exceed {MAX_BYTES} bytes")));
    }
    let texts = start.command.iter().chain(start.env.keys()).chain(start.env.values());
    if texts.chain([&start.user, &start.workdir]).any(|text| text.contains('\0')) {
        return Err(wrong("start", "strings must not contain NUL bytes"));
    }
    if start.env.keys().any(|key| key.is_empty() || key.contains('=')) {
        return Err(wrong("start.env", "variable names must not be empty or contain '='"));
    }
    if !start.workdir.is_empty() && !start.workdir.starts_with('/') {
        return Err(wrong("start.workdir", "must be an absolute path"));
    }
    Ok(())
}

/// The main process has started already, so nothing about its start can be chosen.
fn check_main_process(start: &pb::ExecStart) -> Result<(), ApiError> {
    let fields = [
        ("start.command", !start.command.is_empty()),
        ("start.env", !start.env.is_empty()),
        ("start.user", !start.user.is_empty()),
        ("start.workdir", !start.workdir.is_empty()),
        ("start.detach", start.detach),
        ("start.privileged", start.privileged),
    ];
    match fields.into_iter().find(|(_, is_set)| *is_set) {
        Some((path, _)) => Err(wrong(path, "must not be set together with main_process")),
        None => Ok(()),
    }
}

/// Refuses the options that the task's runtime would ignore.
fn check_support(view: &State, placed: &Placed, start: &pb::ExecStart) -> Result<(), ApiError> {
    let is_process = view.spec_of(&placed.task).is_some_and(|spec| spec.has_runtime(RuntimeKind::Process));
    if start.main_process && is_process {
        return Err(wrong(
            "start.main_process",
            "the process runtime does not support it: read the logs instead",
        ));
    }
    // The engine closes the input of such a container when any client leaves.
    let one_off = view.spec_of(&placed.task).and_then(|spec| spec.task_options.one_off.as_ref());
    if start.main_process && one_off.is_some_and(|one_off| one_off.attach) {
        return Err(wrong(
            "start.main_process",
            "the streams of this task belong to the client that started it",
        ));
    }
    for (path, is_set) in [("start.detach", start.detach), ("start.privileged", start.privileged)] {
        if is_set && is_process {
            return Err(wrong(path, "the process runtime does not support it"));
        }
    }
    Ok(())
}

fn order(task_id: u64, start: pb::ExecStart) -> agent::ExecOrder {
    let size = start.size.unwrap_or_default();
    agent::ExecOrder {
        task_id,
        command: start.command,
        tty: start.tty,
        rows: size.rows.min(MAX_CELLS),
        columns: size.columns.min(MAX_CELLS),
        env: start.env.into_iter().collect::<BTreeMap<_, _>>(),
        user: start.user,
        workdir: start.workdir,
        stdin: start.stdin,
        container: start.container,
        detach: start.detach,
        privileged: start.privileged,
    }
}
