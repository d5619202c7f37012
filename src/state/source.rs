//! Sources: Git repositories that stacks follow, and the runs that deploy their commits.

mod baseline;
mod edits;
mod log;
mod record;
pub(crate) mod role;
mod runs;
mod sharing;
pub(crate) mod stacks;
#[cfg(test)]
mod tests;

pub use self::{
    log::{MAX_LOG_BYTES, keep_tail},
    record::{MAX_INTERRUPTIONS, MAX_RUNS, is_paused, is_stalled, one_line, options, running, settings},
    role::{grants, is_run_author},
    runs::time_limit,
    stacks::{check_origin, down_data_node, jobs_to_restore},
};
pub use crate::pb::source_operation::Action;
use crate::{
    Command, ErrorKind, Receipt, Rejection, State,
    apply::Transaction,
    pb::{SourceLog, SourceOperation, SourceRecord},
    resource::Kind,
    volume::backups::targets::is_node_host,
};

pub(crate) const KINDS: &[Kind] = &[Kind::of::<SourceRecord>(), Kind::of::<SourceLog>()];

impl State {
    /// The source of a stack.
    #[must_use]
    pub fn source(&self, namespace: &str, name: &str) -> Option<&SourceRecord> {
        self.get(&format!("{namespace}/{name}"))
    }

    /// The sources of a namespace, or of all, in order.
    pub fn sources<'a>(
        &'a self,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &'a SourceRecord> + use<'a> {
        self.list(&namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default())
    }
}

/// A source by name.
///
/// # Errors
/// It does not exist.
pub fn find<'a>(state: &'a State, namespace: &str, name: &str) -> Result<&'a SourceRecord, Rejection> {
    let missing = || Rejection::new(ErrorKind::NotFound, format!("there is no source {namespace}/{name}"));
    state.source(namespace, name).ok_or_else(missing)
}

/// Whether a node must refuse a forge whose name resolves to itself. A URL that visibly names a node has needed a permission.
#[must_use]
pub fn is_confined(state: &State, source: &SourceRecord) -> bool {
    let host = quorate_model::source::host(&settings(source).url);
    source.has_confined_url && !host.is_some_and(|host| is_node_host(state, host))
}

/// The command that does `action` to a source. Settings must have passed [`quorate_model::source::accept`].
#[must_use]
pub fn command(namespace: &str, name: &str, action: Action) -> Command {
    SourceOperation { namespace: namespace.to_owned(), name: name.to_owned(), action: Some(action) }.into()
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &SourceOperation) -> Result<Receipt, Rejection> {
    let SourceOperation { namespace, name, action } = operation;
    let found = find(tx.state, namespace, name).cloned();
    match action {
        Some(Action::Create(create)) => edits::create(tx, namespace, name, create)?,
        Some(Action::Update(update)) => edits::update(tx, found?, update)?,
        Some(Action::Sync(_)) => edits::sync(tx, found?)?,
        Some(Action::Pause(_)) => edits::pause(tx, found?, "paused it"),
        Some(Action::Resume(_)) => edits::resume(tx, found?),
        Some(Action::Delete(_)) => edits::delete(tx, found?)?,
        Some(Action::Prompt(_)) => edits::prompt(tx, &found?),
        Some(Action::Refusal(_)) => edits::record_refusal(tx, found?),
        Some(Action::Approve(approve)) => edits::approve(tx, found?, approve.run)?,
        Some(Action::Problem(problem)) => runs::record_problem(tx, found?, problem)?,
        Some(Action::Begin(begin)) => runs::begin(tx, found?, begin)?,
        Some(Action::Progress(progress)) => runs::record_progress(tx, found?, progress)?,
        Some(Action::End(end)) => runs::end(tx, found?, end)?,
        None => return Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &SourceOperation) -> String {
    let verb = match &operation.action {
        Some(Action::Create(_)) => "create",
        Some(Action::Update(_)) => "update",
        Some(Action::Sync(_)) => "sync",
        Some(Action::Pause(_)) => "pause",
        Some(Action::Resume(_)) => "resume",
        Some(Action::Delete(_)) => "delete",
        Some(Action::Prompt(_)) => "record a webhook of",
        Some(Action::Refusal(_)) => "record a refused webhook of",
        Some(Action::Approve(_)) => "approve a commit of",
        Some(Action::Problem(_)) => "record the availability of",
        Some(Action::Begin(_)) => "begin a run of",
        Some(Action::Progress(_)) => "record the output of",
        Some(Action::End(_)) => "end a run of",
        None => return String::new(),
    };
    format!("{verb} source {}/{}", operation.namespace, operation.name)
}
