//! Decides which of the node's images a namespace may use.
//!
//! An engine serves any local image by name, digest or ID prefix, so the decision is made for what a reference resolves
//! to. An image that a namespace may not use is treated as missing.

mod inspections;
mod record;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::models::ImageInspect;
use quorate_base::durable;
use quorate_model::Name;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use self::inspections::Inspections;
use self::record::{Private, Pull, Record};
use super::fault::{Operation, is_status};
use super::incomplete::inspect_image;
use super::{DockerRuntime, collect};
use crate::fault::{Fault, FaultClass};
use crate::secrets::RegistrySecret;

/// How long the engine may go on with a pull after the agent has abandoned it.
const ABANDONED_FOR: Duration = Duration::from_secs(60);
/// How many of an image's repositories are asked whether it is public.
const MAX_REPOSITORIES: usize = 3;

/// An image of a task that the agent had when it started.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ImageUse {
    pub(super) namespace: Name,
    pub(super) reference: String,
    pub(super) has_secret: bool,
}

/// The record of private images, and its file.
#[derive(Debug, Default)]
pub(super) struct Access {
    file: Option<PathBuf>,
    /// `None` until it is built from `uses`, if the file was missing.
    record: Mutex<Option<Record>>,
    uses: BTreeSet<ImageUse>,
    inspections: Inspections,
}

/// What a reference resolves to for a namespace.
pub(super) enum Local {
    Missing,
    Usable(Box<ImageInspect>),
    /// It is on the node only for other namespaces.
    Withheld(Box<ImageInspect>),
}

/// A pull that is in the record.
pub(super) struct Ticket(Arc<()>);

impl Access {
    pub(super) fn open(file: PathBuf, uses: BTreeSet<ImageUse>) -> Self {
        let record = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file: Some(file), record: Mutex::new(record), uses, inspections: Inspections::default() }
    }

    async fn save(&self, record: &Record) -> Result<(), Fault> {
        let Some(file) = self.file.clone() else { return Ok(()) };
        let failed = |why: String| Fault::transient(format!("cannot record who may use an image: {why}"));
        let bytes = serde_json::to_vec(record).map_err(|error| failed(error.to_string()))?;
        let written = tokio::task::spawn_blocking(move || durable::replace(&file, &bytes)).await;
        written
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(durable::error_text(&error)))
    }
}

/// The local image that a reference resolves to, whoever asks.
pub(super) async fn inspect(engine: &Docker, reference: &str) -> Result<Option<ImageInspect>, Fault> {
    match inspect_image(engine, reference).await {
        Ok(found) => Ok(Some(found)),
        Err(error) if is_status(&error, 404) => Ok(None),
        Err(error) => Err(Operation::Pull(reference).fault(&error)),
    }
}

pub(super) fn id_of(image: &ImageInspect) -> &str {
    image.id.as_deref().unwrap_or_default()
}

fn names_of(image: &ImageInspect) -> Vec<&str> {
    image.repo_tags.iter().chain(&image.repo_digests).flatten().map(String::as_str).collect()
}

impl DockerRuntime {
    async fn record(&self, engine: &Docker) -> Result<MappedMutexGuard<'_, Record>, Fault> {
        let mut record = self.access.record.lock().await;
        if record.is_none() {
            let presumed = self.presume(engine).await?;
            if let Err(fault) = self.access.save(&presumed).await {
                // A full disk must not keep tasks from restarting. The next start presumes again.
                tracing::warn!(%fault);
            }
            *record = Some(presumed);
        }
        Ok(MutexGuard::map(record, Option::get_or_insert_default))
    }

    /// Earlier agents kept no record. An image that they pulled for a task with a secret stays with its current users.
    async fn presume(&self, engine: &Docker) -> Result<Record, Fault> {
        let mut record = Record::default();
        let uses = &self.access.uses;
        if !uses.iter().any(|one| one.has_secret) {
            return Ok(record);
        }
        let mut resolved = Vec::new();
        for one in uses {
            match inspect_image(engine, &one.reference).await {
                Ok(found) => resolved.push((id_of(&found).to_owned(), one)),
                Err(error) if is_status(&error, 404) || is_status(&error, 400) => {}
                Err(error) => return Err(Operation::List.fault(&error)),
            }
        }
        for (id, one) in &resolved {
            if one.has_secret && self.pulled.contains(id).await {
                let users = resolved.iter().filter(|(other, _)| other == id);
                let namespaces = users.map(|(_, user)| user.namespace.to_string()).collect();
                record.private.insert(id.clone(), Private { namespaces, presumed: true });
            }
        }
        Ok(record)
    }

    /// Looks up a reference for a namespace, or for anyone.
    pub(super) async fn local(
        &self,
        engine: &Docker,
        reference: &str,
        namespace: Option<&Name>,
    ) -> Result<Local, Fault> {
        let inspection = self.access.inspections.share(reference, Box::pin(inspect(engine, reference)));
        let Some(mut found) = inspection.await? else { return Ok(Local::Missing) };
        let mut record = self.record(engine).await?;
        let is_foreign = self.is_foreign_image(&found);
        let may_have_brought =
            |pull: &Pull| pull.is_new_private(id_of(&found)) || (pull.foreign && is_foreign);
        if self.settle(engine, &mut record, may_have_brought).await? {
            let Some(again) = inspect(engine, reference).await? else { return Ok(Local::Missing) };
            found = again;
        }
        let permitted = record.permits(id_of(&found), &names_of(&found), namespace);
        Ok(if permitted { Local::Usable(found.into()) } else { Local::Withheld(found.into()) })
    }

    /// Records what the `chosen` and the abandoned pulls have brought so far. Returns whether there were any.
    async fn settle(
        &self,
        engine: &Docker,
        record: &mut Record,
        chosen: impl Fn(&Pull) -> bool,
    ) -> Result<bool, Fault> {
        let due: Vec<Pull> =
            record.pulls.iter().filter(|one| one.is_abandoned() || chosen(one)).cloned().collect();
        let mut changed = false;
        for pull in &due {
            let Some(found) = inspect(engine, &pull.reference).await? else { continue };
            // Without a digest from that repository, the reference matched something else, such as an ID.
            let digests = found.repo_digests.as_deref().unwrap_or_default();
            let is_pulled = !self.references.known_digest(&pull.reference, digests).await.is_empty();
            if is_pulled && pull.is_new_private(id_of(&found)) && !record.private.contains_key(id_of(&found))
            {
                record.private.insert(id_of(&found).to_owned(), Private::default());
                changed = true;
            }
            if pull.foreign && pull.previous != found.id && self.is_foreign_image(&found) {
                // The record first: under its new name, the image is no longer found by this pull's reference.
                if pull.is_new_private(id_of(&found)) {
                    record.private.entry(id_of(&found).to_owned()).or_default();
                    self.access.save(record).await?;
                }
                self.move_aside(engine, &found, &pull.reference, pull.previous.as_deref()).await?;
            }
        }
        let now = self.clock.monotonic();
        let over = record.pulls.extract_if(.., |pull| {
            pull.is_abandoned() && now.since(*pull.abandoned_at.get_or_insert(now)) >= ABANDONED_FOR
        });
        if over.count() > 0 || changed {
            self.access.save(record).await?;
        }
        Ok(!due.is_empty())
    }

    /// Records a pull before it begins, so that no other namespace gets its image even if the agent stops meanwhile.
    pub(super) async fn begin_pull(
        &self,
        engine: &Docker,
        reference: &str,
        private: bool,
        foreign: bool,
    ) -> Result<Ticket, Fault> {
        let ticket = Ticket(Arc::new(()));
        let mut record = self.record(engine).await?;
        if record.private.is_empty() && !private && !foreign {
            return Ok(ticket);
        }
        self.settle(engine, &mut record, |pull| pull.reference == reference).await?;
        let before =
            collect::image_ids(engine).await.ok_or_else(|| Fault::transient("cannot list images"))?;
        let removed = record.private.extract_if(.., |id, _| !before.contains(id)).count();
        if private || foreign {
            let previous = inspect(engine, reference).await?.and_then(|found| found.id);
            let running = Arc::downgrade(&ticket.0);
            let reference = reference.to_owned();
            record.pulls.push(Pull {
                reference,
                private,
                foreign,
                before,
                previous,
                running,
                abandoned_at: None,
            });
        }
        if private || foreign || removed > 0 {
            self.access.save(&record).await?;
        }
        Ok(ticket)
    }

    /// Ends a pull. If it `succeeded` for a namespace, reference and platform, that namespace may use the image.
    pub(super) async fn end_pull(
        &self,
        engine: &Docker,
        ticket: Ticket,
        succeeded: Option<(&Name, &str, &str)>,
    ) -> Result<(), Fault> {
        let is_this = |pull: &Pull| pull.running.as_ptr() == Arc::as_ptr(&ticket.0);
        let mut record = self.record(engine).await?;
        self.settle(engine, &mut record, is_this).await?;
        let pull = record.pulls.iter().find(|pull| is_this(pull)).cloned();
        let mut changed = pull.is_some();
        if let Some((namespace, reference, platform)) = succeeded
            && let Some(found) = inspect(engine, &self.local_name(engine, reference, platform).await?).await?
        {
            let id = id_of(&found);
            let is_uploaded = names_of(&found).iter().any(|name| record::uploader(name).is_some());
            if pull.is_some_and(|pull| pull.is_new_private(id) || (pull.private && is_uploaded)) {
                record.private.entry(id.to_owned()).or_default();
            }
            changed |= record.grant(id, namespace);
        }
        record.pulls.retain(|pull| !is_this(pull));
        if changed { self.access.save(&record).await } else { Ok(()) }
    }

    /// Lets a namespace use a withheld image if the registry gives it to the task's credentials or to the node's.
    pub(super) async fn verify(
        &self,
        engine: &Docker,
        found: &ImageInspect,
        (namespace, reference): (&Name, &str),
        secret: Option<&RegistrySecret>,
    ) -> Result<bool, Fault> {
        let digests = found.repo_digests.as_deref().unwrap_or_default();
        let mut attempts = Vec::new();
        // The secret goes only to the registry that the task names.
        let digest = self.references.known_digest(reference, digests).await;
        if secret.is_some() && !digest.is_empty() {
            attempts
                .push((format!("{}@{digest}", self.references.parse(reference).await?.repository), secret));
        }
        let pulled = digests.iter().filter(|name| record::uploader(name).is_none());
        attempts.extend(pulled.take(MAX_REPOSITORIES).map(|name| (name.clone(), None)));
        let mut confirmed = false;
        let mut refused = false;
        for (name, secret) in attempts {
            let asked = self.ask_registry(engine, &name, secret).await;
            refused |= asked.as_ref().is_err_and(|fault| fault.class == FaultClass::Permanent);
            confirmed = asked.is_ok();
            if confirmed {
                break;
            }
        }
        let mut record = self.record(engine).await?;
        let Some(private) = record.private.get(id_of(found)) else { return Ok(false) };
        // A presumed image may well be public, and those must work without their registry.
        let allowed = confirmed || (private.presumed && !refused);
        if allowed && record.grant(id_of(found), namespace) {
            self.access.save(&record).await?;
        }
        Ok(allowed)
    }
}
