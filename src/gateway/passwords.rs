//! The users of basic authentication, and the check of their passwords.
//!
//! A hash can take a second, so it runs on other threads, on at most half of the cores. Each address and each namespace has
//! only one check in the queue, so that guessing delays others little. A correct password is remembered, and needs no turn.

mod hashes;

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, Hash, RandomState},
    net::IpAddr,
    sync::{Arc, Mutex},
    thread::available_parallelism,
    time::Duration,
};

use quorate_base::{Rng, sync::lock, tasks::compute};
use quorate_proto::{
    agent::GatewayUsers,
    htpasswd::{self, PasswordHash},
};
use ring::hmac;
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tracing::warn;

use crate::Namespace;

/// How long a check may wait for its turn.
const MAX_WAIT: Duration = Duration::from_secs(10);
const QUEUES: usize = 256;

pub(crate) struct Passwords {
    /// By [`file_key`].
    files: Mutex<BTreeMap<String, Arc<UserFile>>>,
    /// Hides the remembered passwords.
    key: hmac::Key,
    by_address: Queues,
    by_namespace: Queues,
    threads: Arc<Semaphore>,
}

/// The users of one secret.
pub(crate) struct UserFile {
    source: Vec<u8>,
    hashes: BTreeMap<String, PasswordHash>,
    /// Each user's last correct password.
    remembered: Mutex<BTreeMap<String, hmac::Tag>>,
}

/// A check that did not get its turn in time.
pub(crate) struct Busy;

pub(crate) fn file_key(namespace: &str, secret: &str) -> String {
    format!("{namespace}/{secret}")
}

impl Passwords {
    pub(crate) fn new() -> Self {
        let threads = available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        Self {
            files: Mutex::default(),
            key: hmac::Key::new(hmac::HMAC_SHA256, &Rng::from_entropy().bytes::<32>()),
            by_address: Queues::new(),
            by_namespace: Queues::new(),
            threads: Arc::new(Semaphore::new(threads)),
        }
    }

    /// A withheld file stays as it is. An unusable one admits nobody, since it may have been meant to remove a user.
    pub(crate) fn replace(&self, all: &[GatewayUsers]) {
        let old = lock(&self.files).clone();
        let read = |users: &GatewayUsers| {
            let key = file_key(&users.namespace, &users.secret);
            let known = old.get(&key).filter(|old| users.htpasswd.is_empty() || old.source == users.htpasswd);
            let file = known.cloned().or_else(|| UserFile::parse(&key, &users.htpasswd))?;
            Some((key, file))
        };
        let new = all.iter().filter_map(read).collect();
        *lock(&self.files) = new;
    }

    pub(crate) fn file(&self, key: &str) -> Option<Arc<UserFile>> {
        lock(&self.files).get(key).cloned()
    }

    pub(crate) async fn check(
        &self,
        file: Arc<UserFile>,
        (name, password): (&str, &[u8]),
        (address, namespace): (Option<IpAddr>, &Namespace),
    ) -> Result<bool, Busy> {
        let is_remembered = || {
            let tag = lock(&file.remembered).get(name).copied();
            tag.is_some_and(|tag| hmac::verify(&self.key, password, tag.as_ref()).is_ok())
        };
        if is_remembered() {
            return Ok(true);
        }
        let turn = async {
            let of_address = self.by_address.turn(address).await;
            let of_namespace = self.by_namespace.turn(namespace).await;
            (of_address, of_namespace, self.threads.clone().acquire_owned().await)
        };
        let turn = tokio::time::timeout(MAX_WAIT, turn).await.map_err(|_| Busy)?;
        // A browser sends several requests at once, and only the first needs the hash.
        if is_remembered() {
            return Ok(true);
        }
        let tag = hmac::sign(&self.key, password);
        let name = name.to_owned();
        let password = password.to_vec();
        let verify = move || {
            // The thread keeps the turn, because it goes on if the client leaves.
            let _turn = turn;
            let is_correct = file.verify(&name, &password);
            if is_correct {
                lock(&file.remembered).insert(name, tag);
            }
            is_correct
        };
        compute(verify).await.map_err(|_| Busy)
    }
}

impl UserFile {
    fn parse(key: &str, source: &[u8]) -> Option<Arc<Self>> {
        let parsed = (!source.is_empty()).then(|| htpasswd::parse(source))?;
        let hashes =
            parsed.inspect_err(|error| warn!(secret = key, error, "ignoring a list of users")).ok()?;
        Some(Arc::new(Self { source: source.to_vec(), hashes, remembered: Mutex::default() }))
    }

    /// An unknown name takes as long as a known one.
    fn verify(&self, name: &str, password: &[u8]) -> bool {
        let own = self.hashes.get(name);
        let hash = own.or_else(|| self.hashes.values().next());
        let matches = hash.is_some_and(|hash| hashes::verify(hash, password));
        std::hint::black_box(matches) && own.is_some()
    }
}

/// A fixed number of queues, among which users are spread by a hash that they cannot predict.
struct Queues {
    hasher: RandomState,
    queues: [Arc<tokio::sync::Mutex<()>>; QUEUES],
}

impl Queues {
    fn new() -> Self {
        Self { hasher: RandomState::new(), queues: std::array::from_fn(|_| Arc::default()) }
    }

    async fn turn(&self, user: impl Hash) -> OwnedMutexGuard<()> {
        let index = self.hasher.hash_one(user) as usize % QUEUES;
        self.queues[index].clone().lock_owned().await
    }
}
