//! `Attach`. The agent keeps the streams, so this only passes messages on and notes that the client is there.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_base::tasks::TaskKind;
use quorate_model::{Invalid, JobId, JobStatus, TaskState};
use quorate_state::State;
use quorate_wire::{
    agent::{AttachOrder, relay_order::Order, relay_request, relay_response},
    api::{self as pb, attach_request, namespace, task_service_client::TaskServiceClient},
    common::attach_output,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Placed, Relays, STALL_TIMEOUT,
    forward::{StreamKind, first_message},
    node_permit, placed,
};
use crate::{
    access,
    agents::{
        absences::Absences,
        dispatcher::relay::{Listener, Speaker},
    },
    request::{
        invalid,
        lookup::job_not_found,
        name,
        output::{Output, ResponseStream, with_keepalive},
    },
};

/// The keepalive interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The exit code or an error. `None` if the client has disconnected.
type Outcome = Option<Result<i32, ApiError>>;

/// One client of a job.
struct Session {
    job: JobId,
    start: pb::AttachStart,
    caller: Option<Arc<str>>,
    absences: Absences,
}

impl Relays {
    /// Connects a client to the main container of a one-off job, through the leader.
    pub(crate) async fn attach(
        &self,
        request: Request<Streaming<pb::AttachRequest>>,
    ) -> Result<Response<ResponseStream<pb::AttachResponse>>, Status> {
        let leader = self.router.leader(&request).await?;
        let mut inbound = request.into_inner();
        let Some(attach_request::Body::Start(start)) = first_message(&mut inbound).await?.body else {
            return Err(invalid(Invalid::new("body", "the first message must be a start message")).into());
        };
        match leader {
            Some(leader) => {
                let first = pb::AttachRequest { body: Some(attach_request::Body::Start(start)) };
                let request = self.router.forwarded(self.forward_input(first, inbound));
                let call = async |channel| TaskServiceClient::new(channel).attach(request).await;
                // Like a log, it can be resumed on any manager.
                leader.stream(StreamKind::Log, call).await
            }
            None => Ok(Response::new(self.admit_client(start, inbound).await?)),
        }
    }

    async fn admit_client(
        &self,
        start: pb::AttachStart,
        inbound: Streaming<pb::AttachRequest>,
    ) -> Result<ResponseStream<pb::AttachResponse>, ApiError> {
        let leading = self.on_duty().await?;
        let job = attachable(&self.core.view(None).await?, &start)?;
        leading.absences.reset(job);
        let permit = self.permit()?;
        self.router.audit_start().await?;
        let call = access::current();
        let session = Session { job, start, caller: access::caller_key(), absences: leading.absences };
        let (mut output, responses) = Output::new(STALL_TIMEOUT);
        let relays = self.clone();
        leading.group.spawn(TaskKind::best_effort("attach"), async move {
            let outcome = relays.serve_client(&session, inbound, &mut output).await;
            if let Some(outcome) = outcome {
                if let Some(call) = call {
                    call.finish(outcome.as_ref().map(|code| format!("exit code {code}")));
                }
                output.end(outcome.err());
            }
            drop(permit);
            Ok::<(), Infallible>(())
        });
        Ok(with_keepalive(responses, KEEPALIVE_INTERVAL))
    }

    async fn serve_client(
        &self,
        session: &Session,
        mut inbound: Streaming<pb::AttachRequest>,
        output: &mut Output<pb::AttachResponse>,
    ) -> Outcome {
        let opening = async {
            let placed = self.accepted_task(session.job).await?;
            let permit =
                node_permit(&self.node_commands, session.caller.as_deref(), &placed.name, "commands")?;
            let order = AttachOrder { task_id: placed.task.id.0, offsets: session.start.offsets };
            let link = self.dispatcher.open_relay(placed.node, &placed.name, Order::Attach(order)).await?;
            Ok::<_, ApiError>((link, permit, placed.task.id))
        };
        let opened = tokio::select! {
            opened = opening => opened,
            () = session.relay_input(&mut inbound, None) => return None,
        };
        let (link, _permit, task) = match opened {
            Ok(opened) => opened,
            Err(error) => return Some(Err(error)),
        };
        let (speaker, listener) = link.split();
        tokio::select! {
            outcome = relay_output(listener, output) => Some(outcome?.map_err(|error| error.with("task", task))),
            () = session.relay_input(&mut inbound, Some(&speaker)) => None,
        }
    }

    /// Waits until a node has the job's task. Dependencies or a full cluster can delay that.
    async fn accepted_task(&self, job: JobId) -> Result<Placed, ApiError> {
        let mut applied = self.core.node.applied();
        loop {
            applied.mark_unchanged();
            if let Some(found) = accepted(&self.core.node.view(), job) {
                return found;
            }
            applied.changed().await.map_err(|_| self.core.no_leader())?;
        }
    }
}

impl Session {
    /// Passes the client's messages to the agent, if there is one yet, until the client stops sending.
    async fn relay_input(&self, inbound: &mut Streaming<pb::AttachRequest>, speaker: Option<&Speaker>) {
        while let Ok(Some(message)) = inbound.message().await {
            self.absences.reset(self.job);
            let (Some(speaker), Some(attach_request::Body::Input(input))) = (speaker, message.body) else {
                continue;
            };
            let mut saying = std::pin::pin!(speaker.say(relay_response::Body::Attach(input)));
            // A node that does not read keeps the client's messages from arriving, which is not the client's fault.
            while tokio::time::timeout(KEEPALIVE_INTERVAL, &mut saying).await.is_err() {
                self.absences.reset(self.job);
            }
        }
    }
}

async fn relay_output(mut listener: Listener, output: &mut Output<pb::AttachResponse>) -> Outcome {
    loop {
        let message = match listener.hear().await {
            Ok(Some(relay_request::Body::Attach(message))) => message,
            Ok(Some(_)) => continue,
            Ok(None) => {
                let text = "the agent closed the stream before the command exited";
                return Some(Err(ApiError::new(Reason::AgentUnreachable, text)));
            }
            Err(error) => return Some(Err(error)),
        };
        let code =
            if let Some(attach_output::Body::ExitCode(code)) = message.body { Some(code) } else { None };
        output.send(pb::AttachResponse { output: Some(message) }).await.ok()?;
        if let Some(code) = code {
            return Some(Ok(code));
        }
    }
}

/// The job that `start` names, if it takes a client and the caller may control it.
fn attachable(view: &State, start: &pb::AttachStart) -> Result<JobId, ApiError> {
    let space = namespace(&start.namespace)?;
    let job = name("start.job", &start.job)?;
    let job = view.job_named(&space, &job).ok_or_else(|| job_not_found(&space, &job))?;
    let spec =
        job.spec().filter(|spec| spec.task_options.one_off.as_ref().is_some_and(|one_off| one_off.attach));
    let Some(spec) = spec else {
        let text = format!("job {} does not set oneOff.attach: use quorate exec or quorate logs", job.key());
        return Err(ApiError::new(Reason::WrongState, text));
    };
    access::check_spec(view, spec)?;
    Ok(job.id)
}

/// The job's task once its agent knows it, or the reason that it never will.
fn accepted(view: &State, job: JobId) -> Option<Result<Placed, ApiError>> {
    let ended = |text: String| Some(Err(ApiError::new(Reason::WrongState, text)));
    let Some(job) = view.job(job).filter(|job| job.status != JobStatus::Purging) else {
        return ended("the job was removed".to_owned());
    };
    match view.tasks_of(job.id).max_by_key(|task| task.id) {
        // An agent keeps no record of a task that it cannot run at all.
        Some(task) if task.status.state == TaskState::Rejected => {
            let text = format!("task {} could not start: {}", task.id, task.status.reason);
            Some(Err(super::not_running(task.id, text)))
        }
        Some(task) if task.status.state >= TaskState::Accepted => Some(placed(view, Arc::clone(task))),
        _ if job.status.wants_tasks() => None,
        _ => ended(format!("job {} is {}, and its task has not started", job.key(), job.status.as_str())),
    }
}
