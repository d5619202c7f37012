//! Runs one seed: faults, recovery, then verification.

use std::rc::Rc;
use std::time::Duration;

use turmoil::Sim;

use crate::comeback::Comeback;
use crate::firewall::Firewall;
use crate::nemesis::Nemesis;
use crate::slow::SlowDisks;
use crate::world::World;
use crate::{clock, clone, host, lasting};

/// How long there are faults.
const FAULTS: Duration = Duration::from_secs(12);
/// How long clients go on without faults.
const PEACE: Duration = Duration::from_secs(1);
/// Within this all members must be the same again, and one must lead.
const CONVERGED: Duration = Duration::from_secs(15);

/// Runs a seed; the world as it is at the end.
pub(crate) fn seed(seed: u64) -> Rc<World> {
    clock::show(Duration::ZERO);
    // Some of the large ones change their members, too.
    let size = if seed.is_multiple_of(6) || seed % 24 == 17 { 5 } else { 3 };
    let world = Rc::new(World::new(seed, size, seed % 4 == 1));
    let mut sim = network(seed);
    for member in 0..size {
        let world = world.clone();
        sim.host(host::name(member), move || {
            let world = world.clone();
            async move { host::run(world, member).await }
        });
    }
    let shared = world.clone();
    sim.host(clone::HOST, move || {
        let world = shared.clone();
        async move {
            let Some((member, copy)) = world.clone_to_start.take() else { return Ok(()) };
            clone::run(&world, clone::HOST, member, &copy).await
        }
    });
    let mut nemesis = Nemesis::new(world.clone());
    let mut comeback = Comeback::default();
    let mut firewall = Firewall::new(seed);
    let mut waits_since = Duration::ZERO;
    let mut slow_disks = SlowDisks::new(&world);
    while world.broken().is_none() {
        let now = step(&mut sim, &world);
        if now >= FAULTS && !world.peace.replace(true) {
            nemesis.rest(&mut sim, now);
        }
        world.peace.set(now >= FAULTS);
        nemesis.act(&mut sim, now);
        firewall.disturb(&world, now);
        let limit = FAULTS + PEACE + CONVERGED;
        if now < FAULTS + PEACE || !world.over.get() && !world.all_serve() && now < limit {
            continue;
        }
        if !world.all_serve() {
            world.judge(Err(format!(
                "L1: {CONVERGED:?} after the faults not every member serves reads and writes"
            )));
        }
        world.over.set(true);
        let newest = converged(&world);
        let calm_for = now - FAULTS;
        let came_back = comeback.act(&mut sim, &world, now, calm_for, newest.is_some());
        let is_settled = firewall.check(&world, now, calm_for, came_back);
        let is_slow = slow_disks.is_active();
        if (is_settled || is_slow) && slow_disks.act(&mut sim, &world, now, calm_for) {
            world.judge(world.calls.conclude(&world, newest.unwrap_or_default()));
            break;
        }
        if is_slow || !comeback.waits() {
            waits_since = now;
        } else if now >= waits_since.max(limit) + CONVERGED {
            let members = world.members();
            world.judge(Err(format!("L2: {CONVERGED:?} after the faults the members are {members:?}")));
        }
    }
    // Each long phase at the end gets a third of the seeds. This one gets some of five members too.
    let has_other_last_phase = world.ends_with_slow_disks || (Firewall::is_in(seed) && size == 3);
    if world.broken().is_none() && !has_other_last_phase {
        lasting::run(&mut sim, &world);
    }
    world
}

/// Advances the simulation by one tick, and returns its time.
pub(crate) fn step(sim: &mut Sim<'_>, world: &World) -> Duration {
    if let Err(error) = sim.step() {
        world.judge(Err(format!("a member ended: {error}")));
    }
    clock::show(sim.elapsed());
    sim.elapsed()
}

fn network(seed: u64) -> Sim<'static> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(Duration::from_secs(3600))
        .tick_duration(Duration::from_millis(if seed.is_multiple_of(8) { 1 } else { 5 }))
        .min_message_latency(Duration::from_micros(200))
        .max_message_latency(Duration::from_millis(3))
        .tcp_capacity(1 << 16)
        .enable_random_order()
        .build()
}

/// The last index, once all members have it and vote, one leads, and nothing acknowledged is missing.
fn converged(world: &World) -> Option<u64> {
    let members: Option<Vec<_>> = world.members().into_iter().collect();
    let members = members?;
    let newest = members.first()?.applied;
    let led = members.iter().filter(|seen| seen.leads).count() == 1;
    let same = members.iter().all(|seen| seen.applied == newest && seen.settled && seen.compared);
    // Those that run are judged as well, when they have ended.
    let quiet = world.calls.watching.get() == 0;
    (led && same && quiet && newest >= world.calls.min_index()).then_some(newest)
}
