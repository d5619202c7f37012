//! Clients: writes with values of their own, some that replace what was read, some sent again; reads.

use std::time::Duration;

use quorate_base::Rng;
use quorate_manager::sim::Replica;
use quorate_model::{JobKind, JobSpec};
use quorate_raft_tests::rules::within_bound;
use quorate_state::{State, lab};
use quorate_wire::api::job_service_server::JobService as _;
use quorate_wire::api::{ApplyJobRequest, ApplyJobResponse, GetJobRequest, GetJobResponse};
use quorate_wire::common::{Consistency, ReadOptions, ResponseMeta, duration};
use quorate_wire::status::{ApiError, Reason};
use tonic::{Request, Response, Status};

use crate::calls::{Fate, job_of};
use crate::world::World;

/// A write on its way; dropped unanswered, its outcome is unknown.
struct Sent<'a> {
    world: &'a World,
    value: u32,
    fate: Fate,
}

impl Drop for Sent<'_> {
    fn drop(&mut self) {
        self.world.calls.reported(self.world, self.value, self.fate);
    }
}

/// Calls one manager until the world is over.
pub(crate) async fn run(world: &World, replica: &Replica, mut rng: Rng) {
    while !world.over.get() {
        tokio::time::sleep(rng.duration_between(Duration::from_millis(5), Duration::from_millis(80))).await;
        // As the API port does for each call.
        replica.core.node.doubt_ports();
        match rng.below(11) {
            10 => read_old(world, replica, &mut rng).await,
            0..=1 => drop(read(world, replica, rng.below(4)).await),
            2 => read_on(world, replica, rng.below(4)).await,
            3..=4 => replace(world, replica, &mut rng).await,
            _ => write(world, replica, &mut rng).await,
        }
    }
}

/// A job whose specification carries a number.
pub(crate) fn spec(name: &str, label: &str, number: u64) -> Option<JobSpec> {
    let mut spec = lab::spec(name, JobKind::Service { replicas: 0 }).ok()?;
    spec.labels.insert(label.to_owned(), number.to_string());
    Some(spec)
}

/// What the jobs hold in the end.
pub(crate) fn finds(world: &World, state: &State) {
    let value = |job: u64| {
        let found = state.jobs().find(|found| found.name.as_str() == format!("job-{job}"));
        found.and_then(|found| found.spec()?.labels.get("value")?.parse().ok()).unwrap_or(0)
    };
    (0..4).for_each(|job| world.calls.saw(job, state.applied().index.0, value(job)));
}

/// A linearizable read of a job: its value and its etag.
async fn read(world: &World, replica: &Replica, job: u64) -> Option<(u32, String)> {
    let begun = (world.calls.min_index(), world.moment());
    let request = GetJobRequest { name: format!("job-{job}"), ..GetJobRequest::default() };
    let (value, etag, index) = match replica.jobs.get_job(Request::new(request)).await {
        Ok(found) => {
            let found = found.into_inner();
            let job = found.job?;
            let value = job.spec?.labels.get("value")?.parse().ok()?;
            (value, job.etag, Some(found.meta?.applied_revision))
        }
        Err(status) if ApiError::from_status(&status).reason == Reason::JobNotFound => {
            (0, "0".to_owned(), None)
        }
        Err(_) => return None,
    };
    world.calls.read(world, job, value, begun, index);
    world.serves(replica.core.name.as_str(), false);
    Some((value, etag))
}

/// A session read that moves between managers.
async fn read_on(world: &World, replica: &Replica, job: u64) {
    let mut reader = world.calls.readers.borrow_mut().pop().unwrap_or_default();
    let consistency = if reader.token.is_empty() { Consistency::Linearizable } else { Consistency::Stale };
    let options = ReadOptions {
        consistency: consistency.into(),
        session_token: reader.token.clone(),
        ..ReadOptions::default()
    };
    let request =
        GetJobRequest { name: format!("job-{job}"), read: Some(options), ..GetJobRequest::default() };
    if let Ok(found) = replica.jobs.get_job(Request::new(request)).await
        && let Some(meta) = saw(world, job, found.into_inner())
    {
        world.count("session reads");
        world.judge(reader.session.sees(meta.applied_revision));
        reader.token = meta.session_token;
    }
    world.calls.readers.borrow_mut().push(reader);
}

/// A bounded-staleness read.
async fn read_old(world: &World, replica: &Replica, rng: &mut Rng) {
    let job = rng.below(4);
    let most = rng.duration_between(Duration::ZERO, Duration::from_secs(3));
    let min_index = world.calls.min_index_as_of(most);
    let consistency = Consistency::Bounded.into();
    let options = ReadOptions { consistency, max_staleness: Some(duration(most)), ..ReadOptions::default() };
    let request =
        GetJobRequest { name: format!("job-{job}"), read: Some(options), ..GetJobRequest::default() };
    if let Ok(found) = replica.jobs.get_job(Request::new(request)).await
        && let Some(meta) = saw(world, job, found.into_inner())
    {
        world.count("bounded reads");
        world.judge(within_bound(min_index, meta.applied_revision));
    }
}

/// Notes what a read saw.
fn saw(world: &World, job: u64, found: GetJobResponse) -> Option<ResponseMeta> {
    let meta = found.meta?;
    let value = found.job?.spec?.labels.get("value")?.parse().ok()?;
    world.calls.saw(job, meta.applied_revision, value);
    Some(meta)
}

/// A write of a new value; or one of unknown outcome once more, to find out.
async fn write(world: &World, replica: &Replica, rng: &mut Rng) {
    if rng.chance(0.5)
        && let Some((value, request)) = world.calls.take_open()
    {
        world.count("sent again");
        return send(world, replica, value, request, true).await;
    }
    let value = world.calls.invent();
    // A write without a request id is not retried.
    let id = if rng.chance(0.7) { format!("write-{value}") } else { String::new() };
    begin(world, replica, value, id, None).await;
}

/// A compare-and-swap write.
async fn replace(world: &World, replica: &Replica, rng: &mut Rng) {
    let value = world.calls.invent();
    let Some((old, etag)) = read(world, replica, job_of(value)).await else { return };
    tokio::time::sleep(rng.duration_between(Duration::ZERO, Duration::from_millis(30))).await;
    begin(world, replica, value, format!("write-{value}"), Some((old, etag))).await;
}

async fn begin(world: &World, replica: &Replica, value: u32, id: String, old: Option<(u32, String)>) {
    let (replaces, etag) = old.unzip();
    let spec = spec(&format!("job-{}", job_of(value)), "value", value.into());
    let request = ApplyJobRequest {
        spec: spec.as_ref().map(Into::into),
        etag: etag.unwrap_or_default(),
        request_id: id,
        ..ApplyJobRequest::default()
    };
    world.calls.sends(world, value, request.clone(), replaces);
    send(world, replica, value, request, false).await;
}

async fn send(world: &World, replica: &Replica, value: u32, request: ApplyJobRequest, again: bool) {
    let mut sent = Sent { world, value, fate: Fate::Unknown };
    let leads = replica.core.node.leadership().borrow().me;
    sent.fate = match fate(replica.jobs.apply_job(Request::new(request)).await) {
        // Nothing was done by this try. An earlier one may still be done.
        Fate::Refused if again => Fate::Unknown,
        fate => fate,
    };
    if matches!(sent.fate, Fate::Done(_)) {
        world.serves(replica.core.name.as_str(), true);
        if !leads {
            world.count("passed on");
        }
    }
}

/// What the answer to a write says of it.
fn fate(answer: Result<Response<ApplyJobResponse>, Status>) -> Fate {
    match answer.map_err(|status| ApiError::from_status(&status).reason) {
        Ok(done) => Fate::Done(done.into_inner().revision),
        Err(Reason::EtagMismatch) => Fate::Differs,
        Err(Reason::NoLeader | Reason::NotLeader | Reason::Overloaded | Reason::ShuttingDown) => {
            Fate::Refused
        }
        Err(_) => Fate::Unknown,
    }
}
