//! Simulated clusters; see `quorate_testkit::world`.

use quorate_base::Rng;
use quorate_testkit::{
    seeds,
    world::{self, Workload},
};

/// Fixed seeds in each shard. 64 would miss rare situations. `QUORATE_SEEDS` overrides the count.
const FIXED_SEEDS: u64 = 256;
/// Seeds per shard with `QUORATE_FRESH_SEEDS=1`. They follow from `PROPTEST_RNG_SEED`.
const FRESH_SEEDS: u64 = 1_024;

pub(crate) fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().expect("a number"))
}

/// The first of the fresh seeds, if those are asked for.
pub(crate) fn fresh_base() -> Option<u64> {
    let fresh = std::env::var("QUORATE_FRESH_SEEDS").is_ok_and(|value| value == "1");
    fresh.then(|| Rng::seeded(setting("PROPTEST_RNG_SEED", 1)).below(1 << 48))
}

fn shard(number: u64, workload: Workload) {
    let count = if fresh_base().is_some() { FRESH_SEEDS } else { FIXED_SEEDS };
    // A run of another workload takes several times as long.
    let count = setting("QUORATE_SEEDS", if workload == Workload::Basic { count } else { count / 2 });
    let base = fresh_base().unwrap_or(0);
    let first = workload.first_seed() + base + number * count;
    println!("seeds {first}..{}", first + count);
    let batch = seeds::run(first, count).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{} seeds, {} entries, {} events", batch.seeds, batch.entries, batch.events);
    let mut required = batch.counters.required(workload);
    for (count, what) in &required {
        println!("{count:>9}  {what}");
    }
    required.retain(|(count, _)| *count == 0);
    assert_eq!(required, [], "situations that no seed has reached");
}

#[test]
fn seeds_of_shard_0_keep_every_invariant() {
    shard(0, Workload::Basic);
}

#[test]
fn seeds_of_shard_1_keep_every_invariant() {
    shard(1, Workload::Basic);
}

#[test]
fn seeds_with_tenants_keep_every_invariant() {
    shard(0, Workload::Tenants);
}

#[test]
fn seeds_that_combine_features_keep_every_invariant() {
    shard(0, Workload::Combined);
}

#[test]
fn seeds_with_stuck_drains_keep_every_invariant() {
    shard(0, Workload::Drains);
}

#[test]
fn seeds_with_operations_on_a_stack_keep_every_invariant() {
    shard(0, Workload::Stacks);
}

#[test]
fn seeds_with_fenced_tasks_keep_every_invariant() {
    shard(0, Workload::Fencing);
}

#[test]
fn seeds_with_synchronous_volumes_keep_every_invariant() {
    shard(0, Workload::Synchronous);
}

#[test]
fn rare_histories_keep_every_invariant() {
    let histories = [
        (6_000_000_000_000_066, "a report of damage arrives after the standby was built anew"),
        (6_000_000_000_000_069, "an outdated primary must send to a standby that is recorded as in sync"),
        (6_000_000_000_000_077, "a damaged disk is promoted after an error of the file system"),
        (6_000_000_000_000_105, "a primary's disk fails before its standby has been compared"),
        (6_000_000_000_000_148, "a disk on trial is suspended before it is mounted"),
        (6_274_225_514_730_290, "an error of the file system is found before the damage to its disk"),
        (37_768_346_715_931, "a global job is updated before its first task is known to run"),
        (1_106_507_957_193_260, "a service that preempted in vain is stopped and started again"),
        (2_242_471_725_647_165, "a service is scaled up while only a superseded canary serves"),
        (7_000_101, "a global job's update waits for room before it leaves the nodes that it excludes"),
        (7_000_338, "a displaced task's node returns while a scale-down is in flight"),
        (1_000_000_000_100_017, "a deployment that preempted in vain is resumed"),
        (1_000_000_007_000_215, "a service is scaled down after a replica of a restored version crashed"),
        (2_000_000_007_000_067, "a replica that preempted in vain is moved, and then loses its node"),
        (2_000_000_007_000_512, "a move preempts, its predecessor fails, and the victims' node goes down"),
        (7_001_619, "the cluster version rises while a rollout's outdated slots have no live task"),
        (1_000_000_007_000_398, "a global job's pending task holds up the removals of its update"),
        (1_000_000_007_000_634, "a failed update is scaled up while a stable replica has only just started"),
        (
            2_000_000_007_000_651,
            "a failed update is scaled up after a rotation has replaced the stable version",
        ),
        (
            2_000_000_007_000_980,
            "the cluster is paused while a node's return crosses the judgement that it is down",
        ),
        (2_000_000_007_001_271, "an unpromoted update is scaled up after one stable replica crashed"),
        (2_000_000_007_001_324, "a drain meets two versions, of which one fits nowhere else"),
        (2_000_000_000_000_292, "a global job's task of a failed version ends while the rollback is paused"),
        (2_000_000_000_000_623, "a replacement is lost while its new job waits for a dependency"),
        (5_021_368_184_025_345, "an agent is down when a task's first health check is due"),
        (2_000_000_007_001_382, "a node flaps while a scale-down closes the slot of its displaced task"),
        (2_000_000_007_001_659, "a failed update is scaled up while a superseded version serves"),
        (2_000_000_008_000_866, "a drain meets a paused successor of a misplaced replica"),
        (2_000_000_008_001_115, "a stopped job is updated twice while it waits for a dependency"),
        (2_000_000_008_001_356, "a job that was never stable is updated while its dependency is stopped"),
        (2_116_819_311_462_112, "a paused update is superseded during a rotation, and then scaled up"),
        (9_000_543, "a new job's task crashes after a long run, and must last twice that"),
        (2_000_000_009_000_408, "a scale-down chooses between two replicas in a crash loop"),
        (144_830_131_984_570, "a new leader inherits room that is kept for a failed update"),
        (2_048_968_813_186_657, "a scale-down fails to close the slot that has the canary"),
        (118_945_242_832_857, "two plans in flight choose different slots for one canary"),
        (40_912_722_308_253, "a failed update is scaled up, and an earlier version has the same image"),
        (2_000_005_000_000_069, "a global job's canary is on a node that its update comes to exclude"),
        (2_000_005_000_001_372, "a scale-down chooses between two replicas that have each crashed once"),
        (2_000_005_000_000_223, "a schedule is corrected while its run waits for a task on a down node"),
        (2_000_005_000_001_714, "a broken run gets its first task just before the corrected tick"),
        (2_025_910_781_169_948, "a job is stopped after its canary failed, and started again"),
        (1_133_894_388_544_990, "a global job releases a node while the refill of its slot is in flight"),
        (1_150_518_784_510_201, "a global batch preempts on a node that goes down before the task is placed"),
        (2_022_870_442_768_445, "a global job's update to more nodes is resumed during a rotation"),
        (
            34_024_699_667_497,
            "a stopped job's history holds one task per slot, and a failed canary is the newest",
        ),
        (2_034_024_699_666_332, "a replica that has preempted loses its node while it starts"),
        (237_257_995_106_069, "a global job's task ends on a node that its running update excludes"),
        (2_237_257_995_105_831, "a successor needs the room of a replacement that is refused in flight"),
        (3_000_000_000_000_044, "a failed update continues through the replicas of draining nodes"),
        (1_231_188_342_320_355, "a displaced task's node returns just after its replacement's is lost"),
        (5_231_188_342_320_592, "the quorum is lost before a witness hears of the asker's return"),
        (2_011_655_835_246_315, "a move that has preempted in vain is cancelled"),
        (11_655_835_247_560, "a move starts the earlier release after its deployment has failed"),
        (263_644_293_406_619, "a revert gives a failed deployment the policy to continue"),
        (1_202_688_580_326_225, "a task follows the stable version's rules after two failed deployments"),
        (5_183_460_764_783_060, "a witness has the successor of a user's promotion, and loses its leader"),
        (2_183_460_764_782_981, "an update excludes the node of a task that a later version's rules placed"),
    ];
    for (seed, history) in histories {
        world::run(seed).unwrap_or_else(|failure| panic!("{history}: {failure}"));
    }
}

#[test]
fn a_seed_gives_the_same_history_each_time() {
    let workloads = [
        Workload::Basic,
        Workload::Tenants,
        Workload::Combined,
        Workload::Drains,
        Workload::Stacks,
        Workload::Synchronous,
    ];
    for seed in workloads.into_iter().flat_map(|workload| (workload.first_seed()..).take(4)) {
        let first = world::run(seed).unwrap();
        let second = world::run(seed).unwrap();
        assert_eq!(first, second, "seed {seed}");
    }
    assert_ne!(world::run(0).unwrap().trace, world::run(1).unwrap().trace);
}

/// Replays `QUORATE_SEED` (default 0) and prints its transcript.
#[test]
fn one_seed() {
    let seed = setting("QUORATE_SEED", 0);
    let (transcript, result) = world::run_with_transcript(seed);
    transcript.iter().for_each(|line| println!("{line}"));
    let summary = result.unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(Ok(summary), world::run(seed), "recording a transcript changes nothing");
}
