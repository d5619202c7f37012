//! The health, conditions and verdicts of a stack, as the managers report them.

use quorate_wire::api::verdict::words::word;
use quorate_wire::api::{
    ConditionSeverity, ServiceVerdict, StackCondition, StackHealth, StackServiceStatus, StackStatus,
};

use crate::render::style::{Style, Tint};
use crate::render::table::{Align, Cell, Column, Keep, column};
use crate::render::words::printable;

pub(crate) const VERDICTS: &[Column<StackServiceStatus>] = &[
    column("service", "SERVICE", Align::Left, Keep::Always, |one, _| printable(&one.name).into()),
    column("verdict", "VERDICT", Align::Left, Keep::Always, |one, _| {
        Cell::from(word(one.verdict().as_str_name())).tint(verdict_tint(one.verdict()))
    }),
    column("version", "VER", Align::Right, Keep::Until(2), |one, _| Cell::number(one.version)),
    column("message", "DETAILS", Align::Left, Keep::Shorten(20), |one, _| printable(&one.message).into()),
];

pub(crate) fn health(health: StackHealth) -> &'static str {
    match health {
        StackHealth::Unspecified => "unknown",
        StackHealth::Healthy => "healthy",
        StackHealth::Progressing => "progressing",
        StackHealth::Degraded => "degraded",
        StackHealth::Down => "down",
        StackHealth::Stopped => "stopped",
        StackHealth::Paused => "paused",
    }
}

pub(super) fn health_tint(health: StackHealth) -> Tint {
    match health {
        StackHealth::Healthy => Tint::Good,
        StackHealth::Progressing | StackHealth::Degraded | StackHealth::Paused => Tint::Warn,
        StackHealth::Down => Tint::Bad,
        StackHealth::Stopped | StackHealth::Unspecified => Tint::None,
    }
}

pub(super) fn verdict_tint(verdict: ServiceVerdict) -> Tint {
    match verdict {
        ServiceVerdict::Healthy => Tint::Good,
        ServiceVerdict::Failed => Tint::Bad,
        ServiceVerdict::Stopped | ServiceVerdict::Completed | ServiceVerdict::Unspecified => Tint::None,
        _ => Tint::Warn,
    }
}

/// Whether the managers call the stack degraded or down.
pub(crate) fn is_unhealthy(stack: &StackStatus) -> bool {
    matches!(stack.health(), StackHealth::Degraded | StackHealth::Down)
}

pub(crate) fn headline(stack: &StackStatus, style: Style) -> String {
    let health = style.tint(health_tint(stack.health()), health(stack.health()));
    format!("stack {}/{} is {health}", stack.namespace, stack.name)
}

/// The worst condition in one line, or an empty string.
pub(crate) fn worst(stack: &StackStatus) -> String {
    let Some(first) = stack.conditions.first() else { return String::new() };
    match stack.conditions.len() - 1 + stack.omitted_conditions as usize {
        0 => summary(first),
        more => format!("{} (and {more} more)", summary(first)),
    }
}

fn summary(condition: &StackCondition) -> String {
    printable(&format!("{}: {}", condition.subject, condition.message))
}

/// A condition, and its remedy below it.
pub(crate) fn condition_lines(condition: &StackCondition, style: Style) -> Vec<String> {
    let tint = if condition.severity() == ConditionSeverity::Down { Tint::Bad } else { Tint::Warn };
    let severity = style.tint(tint, &word(condition.severity().as_str_name()));
    vec![format!("{severity}: {}", summary(condition)), format!("  {}", printable(&condition.remedy))]
}

/// The running operations and the conditions.
pub(crate) fn details(stack: &StackStatus, style: Style) -> Vec<String> {
    let mut lines = Vec::new();
    for operation in &stack.operations {
        let mut line =
            format!("in progress: {} by {}", word(operation.kind().as_str_name()), operation.author);
        if !operation.waiting_for.is_empty() {
            line.push_str(&format!(", waiting for {}", operation.waiting_for.join(", ")));
        }
        lines.push(printable(&line));
    }
    lines.extend(stack.conditions.iter().flat_map(|condition| condition_lines(condition, style)));
    for (count, what) in [(stack.omitted_conditions, "conditions"), (stack.omitted_services, "services")] {
        lines.extend((count > 0).then(|| format!("{count} more {what} are not shown")));
    }
    lines
}
