//! The rules of sources. A source acts with a role of its own, so whoever steers it must hold that role.

use quorate_model::source::{host, transport};
use quorate_state::{
    access::{
        Permission::{ReadLog, ReadSource, UseHostBuild, UseHostNamespace, WriteSource},
        policy,
    },
    source,
    volume::backups::targets::is_node_host,
};
use quorate_wire::api::{GetSourceRequest, SourceOptions, SourceSettings};

use super::{flag, valid_name};
use crate::access::check::Check;

pub(super) fn get(check: &mut Check<'_>, request: &GetSourceRequest) {
    check.object(&request.namespace, &request.name).needs(ReadSource);
    if request.include_logs {
        check.needs(ReadLog);
    }
}

/// The stored settings count too: an update keeps the age key, and a retried creation returns the webhook secret.
pub(super) fn configure(
    check: &mut Check<'_>,
    namespace: &str,
    name: &str,
    settings: Option<SourceSettings>,
    options: Option<SourceOptions>,
) {
    let settings = &settings.unwrap_or_default();
    controls(check.object(namespace, valid_name(name)).needs(WriteSource));
    controls_sharing(check, options);
    // A policy that is unknown here could be created before the source is.
    if !settings.policies.is_empty()
        && let Err(rejection) = policy::check_bindings(check.view, &settings.policies)
    {
        check.require(Err(rejection.into()));
        return;
    }
    holds_role(check, settings);
    // A URL that is refused for containing a password must not be audited with it.
    let url = settings.url.trim();
    let shown = flag(url, transport(url).is_ok());
    // The URL comes last, so that a long one cannot push the role out of the event.
    let role = settings.policies.join(",");
    check.detail(format!("{}{role} {shown}", flag("allow build ", settings.allow_build)).trim());
}

/// A sharer gets the keys of its holder, and a holder chooses the repository of its sharers. So both need the other's role.
fn controls_sharing(check: &mut Check<'_>, options: Option<SourceOptions>) {
    let view = check.view;
    let context = &check.verdict.context;
    let stored = view.source(&context.namespace, &context.target);
    let options = options.or_else(|| stored?.options.clone()).unwrap_or_default();
    let holder = view.source(&context.namespace, &options.shares_with);
    let sharers = stored.into_iter().flat_map(|stored| view.source_sharers(stored));
    for other in holder.into_iter().chain(sharers) {
        holds_role(check, source::settings(other));
    }
}

/// Requires all that the request's source may do, if it exists.
pub(super) fn controls(check: &mut Check<'_>) {
    let view = check.view;
    let context = &check.verdict.context;
    if let Some(stored) = view.source(&context.namespace, &context.target) {
        holds_role(check, source::settings(stored));
    }
}

fn holds_role(check: &mut Check<'_>, settings: &SourceSettings) {
    let grants = source::grants(check.view, &check.verdict.context.namespace, settings);
    check.holds(&grants);
    if settings.allow_build {
        check.needs(UseHostBuild);
    }
    // Git runs in the network of the node. The handler refuses a URL without a host.
    if host(settings.url.trim()).is_some_and(|host| is_node_host(check.view, host)) {
        check.needs_because(UseHostNamespace, ", which a forge at a loopback or node address needs");
    }
}
