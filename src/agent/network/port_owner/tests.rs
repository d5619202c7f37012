use std::net::Ipv4Addr;
use std::pin::Pin;

use super::*;

const STEPS_PER_INTERVAL: u32 = 50;
const FOLLOWS: MapSource<'static> = &|| Some("m1".to_owned());
const CUT_OFF: MapSource<'static> = &|| None;

/// An agent makes progress only inside [`run`], so one that is left out is frozen.
struct Agent {
    serves: watch::Receiver<bool>,
    running: Pin<Box<dyn Future<Output = Infallible>>>,
}

fn start(cluster: &str, listen: u8, map_source: MapSource<'static>) -> Agent {
    // Tests share the machine's abstract sockets.
    let cluster = format!("{cluster}-{}", std::process::id());
    let candidate = Candidate::new(&cluster, Some(Ipv4Addr::new(127, 0, 0, listen).into()), map_source);
    Agent { serves: candidate.serves(), running: Box::pin(async move { candidate.run().await }) }
}

/// Runs the agents for longer than it takes to choose a deputy, and returns which of them serve.
async fn run<const N: usize>(mut agents: [&mut Agent; N]) -> [bool; N] {
    let all = futures::future::select_all(agents.iter_mut().map(|agent| &mut agent.running));
    // In small steps, or the paused clock would jump to a timeout while a response is on its way.
    let pass_time = async {
        for _ in 0..MAX_FAILED_CHECKS * 3 * STEPS_PER_INTERVAL {
            sleep(INTERVAL / STEPS_PER_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        (never, ..) = all => match never {},
        () = pass_time => {}
    }
    agents.map(|agent| *agent.serves.borrow())
}

#[tokio::test(start_paused = true)]
async fn one_agent_serves_and_another_takes_over_when_it_dies() {
    let [mut first, mut second, mut third] = [(); 3].map(|()| start("dies", 1, FOLLOWS));
    assert_eq!(run([&mut first, &mut second, &mut third]).await, [true, false, false]);
    drop(first);
    assert_eq!(run([&mut second, &mut third]).await, [true, false]);
}

#[tokio::test(start_paused = true)]
async fn agents_of_other_clusters_or_addresses_all_serve() {
    let mut agent = start("apart", 1, FOLLOWS);
    let mut other_cluster = start("other", 1, FOLLOWS);
    let mut other_address = start("apart", 2, FOLLOWS);
    let mut restored_copy = start("apart", 1, &|| Some("m9".to_owned()));
    assert_eq!(
        run([&mut agent, &mut other_cluster, &mut other_address, &mut restored_copy]).await,
        [true; 4]
    );
}

#[tokio::test(start_paused = true)]
async fn a_frozen_owner_has_one_deputy_until_it_returns() {
    let [mut owner, mut second, mut third] = [(); 3].map(|()| start("frozen", 1, FOLLOWS));
    assert_eq!(run([&mut owner]).await, [true]);
    assert_eq!(run([&mut second, &mut third]).await, [true, false]);
    assert_eq!(run([&mut owner, &mut second, &mut third]).await, [true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn an_owner_without_managers_gives_way_only_to_an_agent_that_has_some() {
    let mut owner = start("cut-off", 1, CUT_OFF);
    let mut as_bad = start("cut-off", 1, CUT_OFF);
    assert_eq!(run([&mut owner, &mut as_bad]).await, [true, false]);
    let mut better = start("cut-off", 1, FOLLOWS);
    assert_eq!(run([&mut owner, &mut better]).await, [false, true]);
    assert_eq!(run([&mut owner, &mut as_bad, &mut better]).await, [false, false, true]);
}
