//! The survival report against the truth; see `quorate_testkit::survival`.

use std::collections::BTreeMap;

use quorate_testkit::survival::{self, Fault, Mismatch, Trial};
use quorate_wire::api::{DataImpact, LossEffect, ServiceImpact, SurvivalVerdict};

use crate::world::{fresh_base, setting};

/// With [`RARE_SEEDS`], they reach all of [`REQUIRED`]. A longer run prints the first seed that reaches each situation.
const FIXED_SEEDS: [u64; 7] = [1, 2, 5, 9, 14, 33, 58];
/// Seeds that once failed, for these reasons.
const RARE_SEEDS: &[u64] = &[
    1155,                // A task that may preempt wants the room of a promotion.
    1189,                // There is room for only one of two promises.
    5037,                // A deployment whose replicas do not fit is about to fail.
    5063,                // A waiting replica starts in place of a lost one.
    5077,                // A dependency is down before the loss.
    5165,                // A deployment runs until its deadline.
    7034,                // A pending gap is left out beside that of a dependency.
    7090,                // A promoted database takes the room of another one.
    7136,                // The machines of a zone compete for the last room.
    7368,                // A replacement serves just before the other replica is preempted.
    7435,                // Spreading wants the room of a promotion.
    8328,                // The tasks of an older copy fit one by one, but not together.
    100_133,             // A replacement finds an image that a user has loaded.
    400_038,             // A replacement with `replaceAfter` takes the room of a promotion.
    400_096,             // A task without its image keeps taking the room beside a standby copy.
    400_281,             // A replacement gets room between two attempts of a task without its image.
    900_117,             // A preemption waits for an image.
    900_146,             // Spreading moves a replica after the loss.
    900_267,             // As 1155, with victims.
    11_655_835_246_242,  // A preemption frees the room beside a standby copy for a moment.
    21_368_184_025_332,  // A replacement stays in the room of a standby copy.
    183_460_764_782_705, // A replacement without its image inherits the attempts of an earlier loss.
    231_188_342_320_301, // A copy that was stated to lack room takes over, because a task without its image leaves.
    265_323_489_371_966, // The data of a replica that was not running is promoted.
];
/// Further seeds with `QUORATE_FRESH_SEEDS=1`. `QUORATE_SEEDS` overrides their count, and `QUORATE_SEED` the first.
const FRESH_SEEDS: u64 = 128;
/// How many seeds are searched for a report to falsify.
const SEARCHED_SEEDS: u64 = 64;

/// What the seeds must reach, in the words of [`situations`].
const REQUIRED: &[&str] = &[
    "effect: Unspecified",
    "effect: Continues",
    "effect: Recovers",
    "effect: StaysDown",
    "verdict: Survives",
    "verdict: Pending",
    "verdict: Fails",
    "gap: capacity",
    "gap: constraint",
    "gap: data",
    "gap: dependency",
    "gap: device",
    "gap: entry",
    "gap: image",
    "gap: policy",
    "gap: port",
    "gap: quorum",
    "gap: spread",
    "lost: machine",
    "lost: zone",
    "lost: leader",
    "lost: quorum",
    "promoted: path",
    "promoted: volume",
    "promoted: stale copy",
    "refused: stale copy",
    "preempted",
    "preemption withheld",
    "promise kept",
];

fn situations(trial: &Trial) -> Vec<String> {
    let Trial { stated, gaps, promises, observed, .. } = trial;
    let rollbacks = || observed.services.values().flat_map(|service| &service.rollbacks);
    let conditions = [
        ("lost: leader", observed.lost_leader),
        ("lost: quorum", observed.lost_quorum),
        ("promoted: path", rollbacks().any(|one| one.name.starts_with('/'))),
        ("promoted: volume", rollbacks().any(|one| !one.name.starts_with('/'))),
        ("promoted: stale copy", trial.is_disturbed && rollbacks().any(|one| one.lost_ms > 30_000)),
        ("lost: writes until the fence", !trial.is_disturbed && rollbacks().any(|one| one.lost_ms > 25_000)),
        ("refused: stale copy", gaps.iter().any(|gap| gap.remedy.contains("maxAge"))),
        ("preempted", gaps.iter().any(|gap| gap.message.contains("higher priority"))),
        ("preemption withheld", trial.spares_stated_victim()),
        ("promise kept", !promises.is_empty()),
    ];
    let mut all = vec![format!("lost: {}", stated.kind), format!("verdict: {:?}", stated.verdict())];
    all.extend(conditions.iter().filter(|(_, holds)| *holds).map(|(name, _)| (*name).to_owned()));
    all.extend(gaps.iter().map(|gap| format!("gap: {}", gap.kind)));
    all.extend(observed.services.values().map(|service| format!("effect: {:?}", observed.effect(service))));
    all
}

#[test]
fn seeds_lose_each_machine_as_the_report_states() {
    assert_as_stated(Fault::PowerCut, REQUIRED);
}

#[test]
fn seeds_cut_off_each_machine_as_the_report_states() {
    assert_as_stated(Fault::CutCable, &["lost: leader", "lost: writes until the fence", "promise kept"]);
}

fn assert_as_stated(fault: Fault, required: &[&str]) {
    let first = setting("QUORATE_SEED", fresh_base().unwrap_or(0));
    let count = setting("QUORATE_SEEDS", if fresh_base().is_some() { FRESH_SEEDS } else { 0 });
    let mut reached = BTreeMap::<String, (u64, u64)>::new();
    let mut failed = Vec::new();
    for seed in FIXED_SEEDS.iter().chain(RARE_SEEDS).copied().chain(first..first + count) {
        let run = survival::run(seed, fault, false);
        for situation in run.trials.iter().flat_map(situations) {
            reached.entry(situation).or_insert((0, seed)).0 += 1;
        }
        if let Some(Mismatch { rule, detail }) = run.mismatch {
            println!("seed {seed} breaks {rule:?}: {detail}");
            failed.push(seed);
        }
    }
    reached
        .iter()
        .for_each(|(situation, (count, seed))| println!("{count:>9}  {situation}, first in seed {seed}"));
    assert!(
        failed.is_empty(),
        "seeds {failed:?} fail\nreproduce: QUORATE_CUT_CABLE={} QUORATE_SEED=N cargo nextest run -p quorate-testkit one_cluster --no-capture",
        u8::from(fault == Fault::CutCable)
    );
    let missing: Vec<_> = required.iter().filter(|situation| !reached.contains_key(**situation)).collect();
    assert!(missing.is_empty(), "no seed has reached {missing:?}");
}

/// Makes a statement false, if the trial has one of the right kind.
type Falsification = fn(&mut Trial) -> Option<()>;

fn with_effect(trial: &mut Trial, effect: LossEffect) -> Option<&mut ServiceImpact> {
    trial.stated.impacts.iter_mut().find(|one| one.task_effect() == effect && one.effect() == effect)
}

/// The statement about data that has really lost more than a second.
fn rolled_back(trial: &mut Trial) -> Option<&mut DataImpact> {
    trial.stated.impacts.iter_mut().filter(|one| one.replicas_after == one.replicas).find_map(|impact| {
        let rollback =
            trial.observed.services[&impact.job].rollbacks.iter().find(|one| one.lost_ms > 1_000)?;
        impact.data.iter_mut().find(|data| data.name == rollback.name)
    })
}

/// The stack of a service that has stayed down.
fn broken_stack(trial: &Trial) -> Option<String> {
    let mut services = trial.observed.services.values();
    services
        .find(|service| service.after.is_empty() && !service.is_exempt)
        .map(|service| service.stack.clone())
}

#[test]
fn a_report_that_is_too_bright_is_caught() {
    use LossEffect::{Continues, Recovers, StaysDown};
    assert_caught(&[
        ("tasks", |trial| with_effect(trial, StaysDown).map(|one| one.set_task_effect(Recovers))),
        ("tasks", |trial| with_effect(trial, Continues).map(|one| one.job.clear())),
        ("effect", |trial| with_effect(trial, Recovers).map(|one| one.set_effect(Continues))),
        ("replicas", |trial| with_effect(trial, Continues).map(|one| one.replicas_after += 1)),
        ("too late", |trial| {
            with_effect(trial, Recovers)?.interruption.as_mut().map(|span| span.seconds = 3)
        }),
        ("more writes lost", |trial| rolled_back(trial)?.lost_writes.as_mut().map(|span| span.seconds = 1)),
        ("standby node", |trial| rolled_back(trial).map(|data| data.standby_node.push('0'))),
        ("quorum", |trial| trial.stated.quorum_lost.then(|| trial.stated.quorum_lost = false)),
        ("verdict", |trial| broken_stack(trial).map(|_| trial.stated.set_verdict(SurvivalVerdict::Survives))),
        ("promise", |trial| broken_stack(trial).map(|stack| trial.promises.extend([stack]))),
        ("gap", |trial| broken_stack(trial).map(|_| trial.gaps.clear())),
    ]);
}

#[test]
fn a_report_that_is_too_gloomy_is_caught() {
    use LossEffect::{Continues, Recovers, StaysDown};
    assert_caught(&[
        ("tasks", |trial| with_effect(trial, Recovers).map(|one| one.set_task_effect(StaysDown))),
        ("effect", |trial| with_effect(trial, Continues).map(|one| one.set_effect(Recovers))),
        ("replicas", |trial| with_effect(trial, Continues).map(|one| one.replicas_after -= 1)),
        ("much sooner", |trial| {
            with_effect(trial, Recovers)?.interruption.as_mut().map(|span| span.seconds += 120)
        }),
        ("far fewer writes lost", |trial| {
            rolled_back(trial)?.lost_writes.as_mut().map(|span| span.seconds += 120)
        }),
        ("quorum", |trial| (!trial.stated.quorum_lost).then(|| trial.stated.quorum_lost = true)),
        ("verdict", |trial| {
            let is_flawless = trial.gaps.is_empty() && !trial.is_disturbed;
            is_flawless.then(|| trial.stated.set_verdict(SurvivalVerdict::Fails))
        }),
    ]);
}

/// Applies each falsification to the first true report that it suits, and expects the named rule to object.
fn assert_caught(falsifications: &[(&str, Falsification)]) {
    let mut open = falsifications.to_vec();
    for trial in (0..SEARCHED_SEEDS).flat_map(|seed| survival::run(seed, Fault::PowerCut, false).trials) {
        open.retain(|(rule, falsify)| {
            let mut falsified = trial.clone();
            let Some(()) = falsify(&mut falsified) else { return true };
            assert_eq!(falsified.compare().map_err(|mismatch| mismatch.rule), Err(*rule), "{falsified:?}");
            false
        });
        if open.is_empty() {
            return;
        }
    }
    panic!("no trial suits the falsifications of {open:?}");
}

/// Replays `QUORATE_SEED` (default 0) and prints its transcript. With `QUORATE_CUT_CABLE=1`, the machines keep their power.
#[test]
fn one_cluster() {
    let seed = setting("QUORATE_SEED", 0);
    let fault = if setting("QUORATE_CUT_CABLE", 0) == 0 { Fault::PowerCut } else { Fault::CutCable };
    let run = survival::run(seed, fault, true);
    run.transcript.iter().for_each(|line| println!("{line}"));
    assert_eq!(run.mismatch, None);
    assert_eq!(
        run.trials,
        survival::run(seed, fault, false).trials,
        "a seed gives the same history each time"
    );
}
