//! The leader's duty: orders the ACME certificates that are due. A new leader starts an interrupted order again.

mod dns01;
mod hints;
mod https;
mod protocol;
mod queue;

use std::{
    convert::Infallible,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use instant_acme::{Account, ChallengeType};
use quorate_base::{TaskGroup, TaskKind};
use quorate_model::Term;
use quorate_pki::keyring::DataKey;
use quorate_state::{
    Actor, Command, State,
    pb::{
        AcmeAccount, AcmeCertificate, AcmeChallenge, AcmeIssued, AcmeProgress, AcmeSettings, DnsChallenge,
        acme_operation::Action, acme_progress::Step,
    },
};
use tracing::{info, warn};

use self::{
    dns01::{Proof, ZoneLocks},
    protocol::Error,
    queue::{Order, Outcome, Queue},
};
use crate::{
    core::{Core, outbound},
    keys::{self, sites::acme_names},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a result could not be stored, so that no back-off applies.
const RETRY: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(150);
/// The time that a challenge gets to reach every gateway.
const PROPAGATION: Duration = Duration::from_secs(2);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, group: &TaskGroup) {
    let duty =
        Duty { core: core.clone(), term, account_lost: false.into(), zone_locks: ZoneLocks::default() };
    group.spawn(TaskKind::best_effort("acme"), duty.run());
}

struct Duty {
    core: Core,
    term: Term,
    /// Whether the directory no longer knows the stored account.
    account_lost: AtomicBool,
    zone_locks: ZoneLocks,
}

/// A failed exchange with the directory.
struct Failure {
    message: String,
    /// How long the authority asked to wait, or zero.
    retry_after: Duration,
}

/// The hosts to order, and the unrouted ones to forget. A valid certificate is kept in case its route returns.
fn plan(view: &State, now_ms: u64) -> (Vec<Order>, Vec<String>) {
    let wanted = acme_names(view);
    let orders = wanted.iter().map(|(host, namespace)| Order::new(namespace, host, view.get(host)));
    let obsolete = view.list::<AcmeCertificate>("").filter(|one| {
        !wanted.contains_key(one.host.as_str())
            && one.issued.as_ref().is_none_or(|issued| issued.not_after_ms < now_ms)
    });
    (orders.filter(|order| order.is_due(now_ms)).collect(), obsolete.map(|one| one.host.clone()).collect())
}

impl Duty {
    async fn run(self) -> Result<(), Infallible> {
        futures::future::join(self.follow_settings().boxed(), self.sweep_records().boxed()).await;
        Ok(())
    }

    async fn follow_settings(&self) {
        loop {
            self.core.tick(INTERVAL).await;
            let Some(settings) = self.core.node.view().get::<AcmeSettings>("").cloned() else { continue };
            let reconfigured = async {
                while self.core.node.view().get("") == Some(&settings) {
                    self.core.clock.sleep(INTERVAL).await;
                }
            };
            tokio::select! {
                () = self.serve(&settings).boxed() => {}
                () = self.follow_hints(&settings).boxed() => {}
                () = reconfigured => {}
            }
        }
    }

    /// Orders certificates with one set of settings, until it is dropped.
    async fn serve(&self, settings: &AcmeSettings) {
        let mut queue = Queue::new(settings);
        loop {
            if let Err(error) = self.pass(settings, &mut queue).boxed().await {
                warn!(%error, "cannot order certificates; retrying");
                self.core.clock.sleep(RETRY).await;
            }
            self.core.clock.sleep(INTERVAL).await;
        }
    }

    /// Runs orders until none is left. Each starts when the queue has room, without waiting for those before it.
    async fn pass(&self, settings: &AcmeSettings, queue: &mut Queue) -> Result<(), Error> {
        let now_ms = || self.core.clock.now().as_millis();
        let (due, obsolete) = plan(&self.core.node.view(), now_ms());
        for host in obsolete {
            self.submit(Action::Forget(host)).await?;
        }
        let has_work = !queue.clone().start(due, now_ms()).is_empty();
        if !has_work {
            return Ok(());
        }
        let key = keys::shared_key(&self.core).boxed().await?;
        let account = self.attempt(self.account(settings, &key).boxed()).await;
        let mut running = FuturesUnordered::new();
        let mut result = Ok(());
        let mut may_start = true;
        loop {
            if may_start {
                let (due, _) = plan(&self.core.node.view(), now_ms());
                let started = queue.start(due, now_ms()).into_iter();
                running.extend(started.map(|order| self.order(settings, &account, &key, order).boxed()));
            }
            match tokio::time::timeout(INTERVAL, running.next()).await {
                Ok(None) => return result,
                Ok(Some((order, outcome, recorded))) => {
                    queue.finish(&order, outcome);
                    result = result.and(recorded);
                }
                Err(_elapsed) => {}
            }
            // The next pass opens the key and the account again.
            may_start = result.is_ok() && account.is_ok() && !self.account_lost.load(Relaxed);
        }
    }

    async fn account(&self, settings: &AcmeSettings, key: &DataKey) -> Result<Account, Error> {
        let stored = self
            .core
            .node
            .view()
            .get::<AcmeAccount>("")
            .cloned()
            .filter(|_| !self.account_lost.load(Relaxed));
        let http = https::client(settings, &self.core.clock)?;
        let (account, record) = protocol::account(http, settings, stored.as_ref(), key).await?;
        if stored.as_ref() != Some(&record) {
            self.submit(Action::Register(record)).await?;
            self.account_lost.store(false, Relaxed);
        }
        Ok(account)
    }

    async fn order(
        &self,
        settings: &AcmeSettings,
        account: &Result<Account, Failure>,
        key: &DataKey,
        order: Order,
    ) -> (Order, Outcome, Result<(), Error>) {
        let host = order.host.as_str();
        let issued = match account {
            Ok(account) => self.obtain(settings, account, key, &order).boxed().await,
            Err(failure) => Err(Failure {
                message: format!("cannot use the directory: {}", failure.message),
                retry_after: failure.retry_after,
            }),
        };
        match &issued {
            Ok(_) => info!(host, "obtained a certificate"),
            Err(failure) => warn!(host, error = failure.message, "cannot obtain a certificate"),
        }
        let outcome = match (account, &issued) {
            (Err(_), _) => Outcome::NotSent,
            (Ok(_), Ok(_)) => Outcome::Issued,
            (Ok(_), Err(_)) => Outcome::Failed,
        };
        let recorded = match issued {
            Ok(issued) => self.record(settings, host, Step::Issued(issued), Duration::ZERO).await,
            Err(failure) => {
                self.record(settings, host, Step::Failed(failure.message), failure.retry_after).await
            }
        };
        (order, outcome, recorded)
    }

    async fn obtain(
        &self,
        settings: &AcmeSettings,
        account: &Account,
        key: &DataKey,
        order: &Order,
    ) -> Result<AcmeIssued, Failure> {
        let host = order.host.as_str();
        let proof = self.attempt(self.choose_proof(order, key).boxed()).await?;
        let (kind, limit, context) = match &proof {
            Proof::Http => (ChallengeType::Http01, TIMEOUT, ""),
            Proof::HttpFallback => (ChallengeType::Http01, TIMEOUT, "by HTTP-01, after DNS-01 had failed: "),
            Proof::Dns { client, .. } => {
                (ChallengeType::Dns01, TIMEOUT + client.max_propagation(), "by DNS-01: ")
            }
        };
        let publish = |challenge| self.publish(settings, host, &proof, challenge).boxed();
        let previous = self.core.node.view().get::<AcmeCertificate>(host).and_then(|one| one.issued.clone());
        let exchange = protocol::order(account, host, previous.as_ref(), key, kind, publish).boxed();
        let issued = self.attempt_within(limit, exchange).await;
        issued.map_err(|failure| Failure { message: format!("{context}{}", failure.message), ..failure })
    }

    async fn publish(
        &self,
        settings: &AcmeSettings,
        host: &str,
        proof: &Proof,
        challenge: AcmeChallenge,
    ) -> Result<(), Error> {
        let value = challenge.response.clone();
        // First, because a TXT record that no stored order names is swept.
        self.record(settings, host, Step::Challenge(challenge), Duration::ZERO).await?;
        if let Proof::Dns { zone, client } = proof {
            let record = DnsChallenge { zone: zone.clone(), host: host.to_owned(), value };
            return self.publish_record(client, record).await;
        }
        self.core.clock.sleep(PROPAGATION).await;
        Ok(())
    }

    async fn attempt<T>(&self, exchange: BoxFuture<'_, Result<T, Error>>) -> Result<T, Failure> {
        self.attempt_within(TIMEOUT, exchange).await
    }

    /// Bounds an exchange with the directory, and describes its failure with all causes.
    async fn attempt_within<T>(
        &self,
        limit: Duration,
        exchange: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, Failure> {
        let result = tokio::time::timeout(limit, exchange).await;
        let result = result.unwrap_or_else(|_| Err("the authority did not respond in time".into()));
        result.map_err(|error| {
            let text = outbound::with_causes(error.as_ref());
            self.account_lost.fetch_or(text.contains("acme:error:accountDoesNotExist"), Relaxed);
            Failure {
                message: outbound::one_line(text.trim_start_matches("API error: ")),
                retry_after: https::retry_after(&error).unwrap_or_default(),
            }
        })
    }

    async fn record(
        &self,
        settings: &AcmeSettings,
        host: &str,
        step: Step,
        retry_after: Duration,
    ) -> Result<(), Error> {
        let progress = AcmeProgress {
            host: host.to_owned(),
            directory: settings.directory.clone(),
            step: Some(step),
            retry_after_ms: u64::try_from(retry_after.as_millis())?,
        };
        self.submit(Action::Progress(progress)).await
    }

    async fn submit(&self, action: Action) -> Result<(), Error> {
        self.propose(action.into()).await
    }

    async fn propose(&self, command: Command) -> Result<(), Error> {
        let actor = Actor::Manager(self.core.name.clone());
        let written = self.core.proposer.submit_fenced(actor, self.term, command).await;
        written.map(drop).map_err(|error| self.core.write_failed(error).into())
    }
}
