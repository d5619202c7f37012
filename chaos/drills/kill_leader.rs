//! Repeatedly kills the leader while clients submit jobs.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_base::Clock;

use crate::check::Violation;
use crate::check::durations::{Spans, millis};
use crate::harness::cluster::Cluster;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::{Note, Term};
use crate::harness::workload::probe::{Prober, Recorded, Recovery};
use crate::harness::workload::run::{Run, check_history};
use crate::harness::workload::standing::{STANDING, Standing, watch_over_a_lease};
use crate::harness::workload::writers::{Plan as WritePlan, Writers};

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(60);

/// Parameters of the drill.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of kills.
    pub rounds: u32,
    /// The write load.
    pub writes: WritePlan,
    /// Runtime of the long-running tasks.
    pub on: TaskRuntime,
    /// Number of long-running tasks.
    pub standing: u32,
    /// See [`Run::probe_interval`].
    pub probe_interval: Duration,
}

/// One round.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) killed: String,
    leader: String,
    term: u64,
    pub(super) recovery: Duration,
    catch_up: Duration,
    behind: u64,
}

/// Starts the cluster, runs the drill and returns the violations.
///
/// # Errors
/// The cluster does not recover in time.
pub async fn drill(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Vec<Violation>> {
    Box::pin(drill_with(cluster, plan, term, async |_, _| Ok(()))).await
}

/// Like [`drill`]. `prepare` runs under the write load before each round, and gets the round's number.
pub(super) async fn drill_with(
    cluster: &mut Cluster,
    plan: &Plan,
    term: &Term,
    prepare: impl AsyncFn(&mut Cluster, u32) -> Result<()>,
) -> Result<Vec<Violation>> {
    let run = Run { probe_interval: plan.probe_interval, ..Run::begin(cluster)? };
    let title = format!("Starting {} managers and {} agents", cluster.managers.len(), cluster.agents.len());
    let leader = term
        .step(&title, async |note| {
            cluster.start()?;
            let leader = cluster.ready(LIMIT, &note).await?;
            let summary =
                format!("{} is the leader in term {}", cluster.manager_name(leader.index), leader.seen.term);
            Ok((leader, summary))
        })
        .await?;
    let api = cluster.api(leader.index)?;
    let count = plan.standing;
    let runtime = plan.on.name();
    let title = format!("Starting {count} long-running tasks on the {runtime} runtime");
    let standing = term
        .step(&title, async |note| {
            let spec = idle_service(STANDING, "standing", plan.on, plan.standing);
            let standing = Standing::start(cluster, &api, &run, spec, LIMIT, &note).await?;
            Ok((standing, "all running".to_owned()))
        })
        .await?;

    let writers = Writers::start(&plan.writes, &cluster.apis(), &run.history, &run.ids, &run.group)?;
    let mut rounds = Vec::new();
    let mut violations = Vec::new();
    for number in 1..=plan.rounds {
        prepare(cluster, number).await?;
        let title = format!("Round {number} of {}", plan.rounds);
        let (round, touched) = term
            .step(&title, async |note| {
                let round = round(cluster, &run, number, &note).await?;
                let touched = standing.violations(&cluster.api(0)?, STANDING).await?;
                let summary = format!(
                    "{} killed, next acknowledged write after {} ({} leads in term {})",
                    round.killed,
                    millis(round.recovery),
                    round.leader,
                    round.term
                );
                Ok(((round, touched), summary))
            })
            .await?;
        term.violations(&touched);
        rounds.push(round);
        violations.extend(touched);
    }

    let touched = watch(cluster, &standing, term).await?;
    term.violations(&touched);
    violations.extend(touched);

    let (tally, found) = term
        .step("Checking the history", async |note| {
            note.set("waiting for calls in flight");
            writers.stop().await;
            note.set("comparing with the stored jobs");
            let (tally, found) = check_history(&cluster.api(0)?, &run).await?;
            let summary = format!(
                "{} acknowledged, {} refused, {} unknown, {} of them sent again elsewhere, by {} clients",
                tally.acknowledged, tally.refused, tally.unknown, tally.repeated, tally.clients
            );
            Ok(((tally, found), summary))
        })
        .await?;
    term.violations(&found);
    violations.extend(found);
    if tally.acknowledged == 0 {
        bail!("no write was acknowledged: the drill proves nothing");
    }
    print(term, &rounds);
    Ok(violations)
}

/// After the last kill: the standing tasks for longer than a lease.
async fn watch(cluster: &mut Cluster, standing: &Standing, term: &Term) -> Result<Vec<Violation>> {
    term.step("Watching the long-running tasks for longer than a lease", async |note| {
        let api = cluster.api(0)?;
        let touched = watch_over_a_lease(cluster, &api, STANDING, standing, &note).await?;
        let summary =
            if touched.is_empty() { "none was restarted, moved or lost" } else { "some were disrupted" };
        Ok((touched, summary.to_owned()))
    })
    .await
}

/// Kills the leader, restarts it and waits until it has caught up.
pub(super) async fn round(cluster: &mut Cluster, run: &Run, number: u32, note: &Note) -> Result<Round> {
    let clock = Clock::system();
    note.set("waiting for a healthy cluster");
    let leader = cluster.ready(LIMIT, note).await?;
    let killed = cluster.manager_name(leader.index);
    // Some writes under this leader first: a kill of an idle one proves little.
    let target = leader.seen.applied + 50;
    cluster.caught_up(leader.index, target, LIMIT, note).await?;

    note.set(format!("killing {killed}"));
    let at = cluster.kill_manager(leader.index).await?;
    run.history.fault("kill", &killed);
    note.set(format!("{killed} is dead; waiting for an acknowledged write"));
    let survivors = Recorded::all(cluster.apis().into_iter().filter(|api| api.name != killed), run);
    let prober = Prober { members: &survivors, group: &run.group };
    let Recovery { after, .. } = prober.next_acknowledged(&number.to_string(), at, LIMIT).await?;

    note.set("waiting for the new leader to settle");
    let next = cluster.elected("a leader that the survivors agree on", LIMIT).await?;
    if next.seen.term <= leader.seen.term {
        bail!(
            "{killed} was killed as leader of term {}, but the term is now {}",
            leader.seen.term,
            next.seen.term
        );
    }

    let started = clock.monotonic();
    cluster.start_manager(leader.index)?;
    run.history.fault("start", &killed);
    let goal = next.seen.applied;
    let seen = cluster.caught_up(leader.index, goal, LIMIT, note).await?;
    Ok(Round {
        leader: cluster.manager_name(next.index),
        term: next.seen.term,
        killed,
        recovery: after,
        catch_up: clock.monotonic().since(started),
        behind: seen.applied.saturating_sub(leader.seen.applied),
    })
}

fn print(term: &Term, rounds: &[Round]) {
    let mut rows = vec![
        ["ROUND", "KILLED", "NEW LEADER", "TERM", "KILL → WRITE", "RESTART → CAUGHT UP", "REVISIONS MISSED"]
            .map(ToOwned::to_owned)
            .to_vec(),
    ];
    for (number, round) in rounds.iter().enumerate() {
        rows.push(vec![
            (number + 1).to_string(),
            round.killed.clone(),
            round.leader.clone(),
            round.term.to_string(),
            millis(round.recovery),
            millis(round.catch_up),
            round.behind.to_string(),
        ]);
    }
    term.heading("Rounds");
    term.table(&rows);
    let recovery: Spans = rounds.iter().map(|round| round.recovery).collect();
    let catch_up: Spans = rounds.iter().map(|round| round.catch_up).collect();
    term.heading("Summary");
    term.quote(&format!("kill → next acknowledged write  {}", recovery.summary()));
    term.quote(&format!("restart → caught up             {}", catch_up.summary()));
}
