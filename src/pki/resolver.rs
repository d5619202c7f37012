//! Resolves host names so that a slow or failing name server delays no connection to a host that is already known.
//!
//! A lookup cannot be cancelled. It therefore runs on a thread of its own, one at a time for each name, and its result
//! serves later callers even if the first has given up.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;
use std::{fmt, io};

use quorate_base::sync::lock;
use quorate_base::tasks::spawn_thread;
use quorate_base::time::format_duration;
use quorate_base::{Clock, Mono};
use tokio::sync::watch;

/// How long a caller waits for new addresses before it uses the last ones.
const PATIENCE: Duration = Duration::from_millis(100);
/// A lookup that takes this long is reported, and nobody who has addresses waits for the next one.
const SLOW: Duration = Duration::from_secs(1);
/// For how long a lookup is reported.
const REPORTED_FOR: Duration = Duration::from_secs(60);
/// The table is cleared at this size, to drop the names of former managers.
const MAX_NAMES: usize = 256;

static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| {
    Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.map(|address| address.ip()).collect()))
});

/// The addresses of `host`, or its last known ones if the name server is slow or fails.
pub(crate) async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    SYSTEM.resolve(host).await
}

/// Returns as soon as `host` has had addresses.
pub(crate) async fn await_first_lookup(host: &str) -> io::Result<()> {
    let is_known = lock(&SYSTEM.names).get(host).is_some_and(|name| !name.borrow().addresses.is_empty());
    if is_known { Ok(()) } else { SYSTEM.resolve(host).await.map(drop) }
}

/// The names that this process has recently had trouble resolving.
pub fn lookup_problems() -> Vec<LookupProblem> {
    SYSTEM.problems()
}

/// A lookup that was slow or failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupProblem {
    host: String,
    took: Duration,
    error: Option<String>,
}

impl fmt::Display for LookupProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = &self.host;
        match &self.error {
            Some(error) => write!(f, "{host} does not resolve ({error})"),
            None => write!(f, "{host} takes {}", format_duration(Duration::from_secs(self.took.as_secs()))),
        }
    }
}

type Lookup = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

struct Resolver {
    lookup: Arc<Lookup>,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

/// What is known about one name.
#[derive(Debug, Default)]
struct Name {
    /// From the last lookup that succeeded.
    addresses: Vec<IpAddr>,
    running_since: Option<Mono>,
    last: Option<Outcome>,
}

#[derive(Debug)]
struct Outcome {
    ended: Mono,
    took: Duration,
    error: Option<String>,
}

impl Name {
    /// How long to wait for the running lookup; `None` if there is nothing to fall back on.
    fn patience(&self, now: Mono) -> Option<Duration> {
        let was_slow = self.last.as_ref().is_some_and(|last| last.took >= SLOW);
        let running_for = self.running_since.map_or(Duration::ZERO, |since| now.since(since));
        let patience = if was_slow { Duration::ZERO } else { PATIENCE.saturating_sub(running_for) };
        (!self.addresses.is_empty()).then_some(patience)
    }

    fn finish(&mut self, found: io::Result<Vec<IpAddr>>, ended: Mono) {
        let took = self.running_since.take().map_or(Duration::ZERO, |since| ended.since(since));
        let error = found.as_ref().err().map(ToString::to_string);
        if let Ok(addresses) = found {
            self.addresses = addresses;
        }
        self.last = Some(Outcome { ended, took, error });
    }
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static) -> Resolver {
        Resolver { lookup: Arc::new(lookup), names: Mutex::default() }
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![address]);
        }
        let mut name = self.start_lookup(host);
        let patience = name.borrow().patience(Clock::system().monotonic());
        let finished = async { drop(name.wait_for(|name| name.running_since.is_none()).await) };
        match patience {
            None => finished.await,
            Some(Duration::ZERO) => drop(finished),
            Some(patience) => drop(tokio::time::timeout(patience, finished).await),
        }
        let name = name.borrow();
        let error = name.last.as_ref().and_then(|last| last.error.clone());
        match error.filter(|_| name.addresses.is_empty()) {
            Some(error) => Err(io::Error::other(error)),
            None => Ok(name.addresses.clone()),
        }
    }

    /// Starts a lookup unless one is running.
    fn start_lookup(&self, host: &str) -> watch::Receiver<Name> {
        let clock = Clock::system();
        let mut names = lock(&self.names);
        if names.len() >= MAX_NAMES && !names.contains_key(host) {
            names.clear();
        }
        let name = names.entry(host.to_owned()).or_default();
        if name.borrow().running_since.is_none() {
            name.send_modify(|name| name.running_since = Some(clock.monotonic()));
            let lookup = self.lookup.clone();
            let host = host.to_owned();
            let result = name.clone();
            let run = move || {
                let found = lookup(&host);
                result.send_modify(|name| name.finish(found, Clock::system().monotonic()));
            };
            if let Err(error) = spawn_thread("quorate-resolve", run) {
                name.send_modify(|name| name.finish(Err(error), clock.monotonic()));
            }
        }
        name.subscribe()
    }

    fn problems(&self) -> Vec<LookupProblem> {
        let now = Clock::system().monotonic();
        let problem = |(host, name): (&String, &watch::Sender<Name>)| {
            let name = name.borrow();
            let last = name.last.as_ref().filter(|last| now.since(last.ended) < REPORTED_FOR)?;
            let is_problem = last.error.is_some() || last.took >= SLOW;
            is_problem.then(|| LookupProblem {
                host: host.clone(),
                took: last.took,
                error: last.error.clone(),
            })
        };
        lock(&self.names).iter().filter_map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, sync_channel};

    use futures::FutureExt as _;

    use super::*;

    const FIRST: [u8; 4] = [10, 0, 0, 1];
    const SECOND: [u8; 4] = [10, 0, 0, 2];

    /// A resolver whose lookups wait for the test to respond.
    fn resolver() -> (Resolver, SyncSender<io::Result<Vec<IpAddr>>>) {
        let (respond, responses) = sync_channel(0);
        let responses = Mutex::new(responses);
        let lookup = move |_: &str| lock(&responses).recv().map_err(io::Error::other)?;
        (Resolver::new(lookup), respond)
    }

    async fn finish(resolver: &Resolver, respond: impl FnOnce()) {
        let mut name = lock(&resolver.names)["m1"].subscribe();
        respond();
        name.wait_for(|name| name.running_since.is_none()).await.unwrap();
    }

    #[tokio::test]
    async fn the_last_address_serves_while_the_name_server_is_silent_or_fails() {
        let (resolver, respond) = resolver();
        assert!(resolver.resolve("m1").now_or_never().is_none(), "the first caller gives up");
        finish(&resolver, || respond.send(Ok(vec![FIRST.into()])).unwrap()).await;
        assert_eq!(resolver.problems().iter().filter(|problem| problem.error.is_some()).count(), 0);

        assert_eq!(resolver.resolve("m1").await.unwrap(), [IpAddr::from(FIRST)]);
        finish(&resolver, || respond.send(Err(io::Error::other("no server"))).unwrap()).await;
        assert_eq!(resolver.problems()[0].to_string(), "m1 does not resolve (no server)");

        assert_eq!(resolver.resolve("m1").await.unwrap(), [IpAddr::from(FIRST)]);
        finish(&resolver, || respond.send(Ok(vec![SECOND.into()])).unwrap()).await;
        assert_eq!(resolver.resolve("m1").await.unwrap(), [IpAddr::from(SECOND)]);
    }

    #[tokio::test]
    async fn a_name_that_never_resolved_fails_with_the_cause() {
        let resolver = Resolver::new(|_| Err(io::Error::other("unknown name")));
        assert_eq!(resolver.resolve("m1").await.unwrap_err().to_string(), "unknown name");
    }
}
