//! Streams changes for `events` and for lists with `-w`.

pub(crate) mod feed;
pub(crate) mod redraw;

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_client::WatchEvent;
use quorate_wire::api::change::Object;
use quorate_wire::api::{Change, ObjectKind, WatchRequest};

use self::redraw::{Refresh, note, redraws};
use super::context::Context;
use super::failure::Failure;
use super::list::ListArgs;
use super::print::print;
use super::wait::interruptible;
use crate::render::{self, change};

/// Refresh interval for the ages in a watched list.
pub(crate) const TICK: Duration = Duration::from_secs(5);

/// Watches a list: redraws it on a terminal, and elsewhere prints the changes of the objects that match `wanted`.
pub(crate) async fn list(
    context: &Context,
    request: WatchRequest,
    wanted: impl Fn(&Object) -> Result<bool, Failure>,
    draw: impl AsyncFnMut() -> Result<(), Failure>,
) -> Result<(), Failure> {
    if redraws(context) {
        return redraw::redraw(context, Refresh { watch: Some(request), tick: TICK }, draw).await;
    }
    follow(context, request, None, |change| change.object.as_ref().map_or(Ok(false), &wanted)).await
}

/// Prints changes that match `wanted` until revision `end` or Ctrl-C. A snapshot is always printed in full.
pub(crate) async fn follow(
    context: &Context,
    request: WatchRequest,
    end: Option<u64>,
    wanted: impl Fn(&Change) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    interruptible(Box::pin(print_changes(context, request, end, wanted))).await
}

async fn print_changes(
    context: &Context,
    request: WatchRequest,
    end: Option<u64>,
    wanted: impl Fn(&Change) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let resumed = request.start_revision > 0;
    let mut watch = context.client.watch(request);
    let mut began = false;
    loop {
        let (revision, time, changes) = match watch.next().await? {
            WatchEvent::Snapshot { revision, changes } => (revision, None, changes),
            WatchEvent::Changes { revision, .. } if end.is_some_and(|end| revision > end) => return Ok(()),
            WatchEvent::Changes { revision, time, changes } => (revision, time, changes),
            WatchEvent::Bookmark { revision, .. } if end.is_some_and(|end| revision >= end) => return Ok(()),
            WatchEvent::Bookmark { .. } => continue,
            WatchEvent::Moved { from, to, .. } => {
                note(context, &format!("lost the connection to {from}, continuing on {to}"));
                continue;
            }
            // A snapshot is not a substitute for the changes requested with `--since`.
            WatchEvent::Restarted { reason } if resumed && (!began || end.is_some()) => {
                return Err(Failure::of_api(&reason));
            }
            WatchEvent::Restarted { reason } => {
                note(context, &format!("{}; restarting from the current state", reason.message));
                continue;
            }
        };
        began = true;
        for change in &changes {
            if wanted(change)? {
                show(context, change, revision, time)?;
            }
        }
        if end.is_some_and(|end| revision >= end) {
            return Ok(());
        }
    }
}

fn show(context: &Context, one: &Change, revision: u64, time: Option<Timestamp>) -> Result<(), Failure> {
    if context.json() {
        return context.printer.document(&change::document(one, revision, time));
    }
    if context.names_only() {
        return print(&match &one.object {
            Some(Object::Job(job)) => format!("{}/{}", job.namespace, job.name),
            Some(Object::Task(task)) => task.id.clone(),
            Some(Object::Node(node)) => node.name.clone(),
            Some(Object::Manager(manager)) => manager.name.clone(),
            Some(Object::Network(one)) => format!("{}/{}", one.namespace, one.name),
            Some(Object::Service(one)) => format!("{}/{}", one.namespace, one.name),
            Some(Object::Volume(volume)) => format!("{}/{}", volume.namespace, volume.name),
            Some(Object::Deployment(deployment)) => render::deployment::name(deployment),
            None => String::new(),
        });
    }
    print(&change::line(one, revision, time, context.now()))
}

/// The changes to a list of the objects in the selected namespaces.
pub(crate) fn namespaced_request(context: &Context, kind: ObjectKind, args: &ListArgs) -> WatchRequest {
    WatchRequest { namespace: context.listed_namespace(), ..list_request(context, kind, args) }
}

pub(crate) fn list_request(context: &Context, kind: ObjectKind, args: &ListArgs) -> WatchRequest {
    let selector = args.selector.clone().unwrap_or_default();
    WatchRequest { kinds: vec![kind.into()], selector, read: context.read(), ..WatchRequest::default() }
}

/// Whether an object matches the list filters.
pub(crate) fn matches_filters<T>(
    context: &Context,
    columns: &[render::table::Column<T>],
    row: T,
    args: &ListArgs,
) -> Result<bool, Failure> {
    let mut rows = vec![row];
    context.printer.choose(columns, &mut rows, args)?;
    Ok(!rows.is_empty())
}
