//! Warnings about what a manager's process depends on beside consensus.

use std::time::Duration;

use quorate_base::time::format_duration;
use quorate_telemetry::logging;
use quorate_wire::api as pb;

use crate::core::Core;

/// How long the reader of the log may take nothing before that is reported.
const LOG_BLOCKED_AFTER: Duration = Duration::from_secs(2);

pub(super) fn notices(core: &Core) -> impl Iterator<Item = pb::ManagerNotice> {
    let notice = |words| pb::ManagerNotice { manager: core.name.to_string(), words, ..Default::default() };
    [name_lookups(), blocked_log()].into_iter().flatten().map(notice)
}

fn name_lookups() -> Option<String> {
    let problems: Vec<String> = quorate_pki::lookup_problems().iter().map(ToString::to_string).collect();
    (!problems.is_empty()).then(|| {
        format!(
            "its name lookups are slow or fail, so it uses the last known addresses: {}; check its name servers",
            problems.join(", ")
        )
    })
}

fn blocked_log() -> Option<String> {
    let blocked_for = logging::blocked_for();
    (blocked_for >= LOG_BLOCKED_AFTER).then(|| {
        format!(
            "nothing has read its log for {}, so it may drop lines; check journald, or whatever reads its standard error",
            format_duration(Duration::from_secs(blocked_for.as_secs()))
        )
    })
}
