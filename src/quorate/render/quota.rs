//! Quotas and their usage.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use quorate_base::Timestamp;
use quorate_model::caps::Cap;
use quorate_model::quota::{Amounts, CPU, DEVICE_PREFIX, JOBS, MEMORY, TASKS, amount, display};
use quorate_wire::api::{Quota, QuotaJobUsage};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::or_none;

const QUOTAS: &[Column<Quota>] = &[
    column("namespace", "NAMESPACE", Align::Left, Keep::Always, |one, _| one.namespace.as_str().into()),
    column("cpu", "CPU", Align::Right, Keep::Always, |one, _| cell(one, CPU)),
    column("memory", "MEMORY", Align::Right, Keep::Always, |one, _| cell(one, MEMORY)),
    column("tasks", "TASKS", Align::Right, Keep::Always, |one, _| cell(one, TASKS)),
    column("jobs", "JOBS", Align::Right, Keep::Always, |one, _| cell(one, JOBS)),
    column("devices", "DEVICES", Align::Left, Keep::Shorten(12), |one, _| devices(&one.used, &one.limits)),
];

const SHARES: &[Column<QuotaJobUsage>] = &[
    column("job", "JOB", Align::Left, Keep::Always, |one, _| one.job.as_str().into()),
    column("cpu", "CPU", Align::Right, Keep::Always, |one, _| shown(&one.used, CPU).into()),
    column("memory", "MEMORY", Align::Right, Keep::Always, |one, _| shown(&one.used, MEMORY).into()),
    column("tasks", "TASKS", Align::Right, Keep::Always, |one, _| shown(&one.used, TASKS).into()),
    column("devices", "DEVICES", Align::Left, Keep::Shorten(12), |one, _| {
        devices(&one.used, &Amounts::new())
    }),
];

fn shown(amounts: &Amounts, resource: &str) -> String {
    display(resource, amount(amounts, resource))
}

/// `USED/LIMIT`, or `USED` if the resource is unlimited.
fn fraction(used: &Amounts, limits: &Amounts, resource: &str) -> String {
    let used = shown(used, resource);
    if limits.contains_key(resource) { format!("{used}/{}", shown(limits, resource)) } else { used }
}

fn cell(quota: &Quota, resource: &str) -> Cell {
    let cell = Cell::from(fraction(&quota.used, &quota.limits, resource));
    match quota.limits.get(resource).map(|limit| amount(&quota.used, resource).cmp(limit)) {
        Some(Ordering::Greater) => cell.tint(Tint::Bad),
        Some(Ordering::Equal) => cell.tint(Tint::Warn),
        Some(Ordering::Less) | None => cell,
    }
}

fn devices(used: &Amounts, limits: &Amounts) -> Cell {
    let resources: BTreeSet<&String> = used.keys().chain(limits.keys()).collect();
    let parts = resources.into_iter().filter_map(|resource| {
        Some(format!("{} {}", resource.strip_prefix(DEVICE_PREFIX)?, fraction(used, limits, resource)))
    });
    or_none(&parts.collect::<Vec<_>>().join(", ")).into()
}

/// Describes the nodes that a quota keeps a global job from.
pub(crate) fn waiting(nodes: u32) -> String {
    format!("waiting for quota to run on {nodes} more {}", if nodes == 1 { "node" } else { "nodes" })
}

fn warnings(quota: &Quota) -> Vec<String> {
    let namespace = &quota.namespace;
    let over = quota.limits.iter().filter(|(resource, limit)| amount(&quota.used, resource) > **limit);
    let over = over.map(|(resource, _)| {
        format!("! {namespace} is over its {resource} limit: its jobs keep running, but cannot use more")
    });
    let jobs =
        quota.waiting_nodes.iter().map(|(job, nodes)| format!("! {namespace}/{job} is {}", waiting(*nodes)));
    over.chain(jobs).collect()
}

/// One row per quota, followed by warnings.
pub(crate) fn table(quotas: &[Quota], layout: &Layout) -> Result<String, String> {
    if quotas.is_empty() {
        return Ok("no quotas".to_owned());
    }
    let mut out = draw(QUOTAS, quotas, layout, Timestamp::EPOCH)?;
    for warning in quotas.iter().flat_map(warnings) {
        out.push_str(&format!("\n{}", layout.style.tint(Tint::Warn, &warning)));
    }
    Ok(out)
}

/// A namespace's totals, and the shares of its jobs.
pub(crate) fn details(quota: &Quota, jobs: &[QuotaJobUsage], layout: &Layout) -> Result<String, String> {
    let mut out = table(std::slice::from_ref(quota), layout)?;
    if quota.limits.keys().all(|key| Cap::named(key).is_some()) {
        out.push_str(&format!("\nnamespace {} has no quota", quota.namespace));
    }
    if !jobs.is_empty() {
        out.push_str(&format!("\n\n{}", draw(SHARES, jobs, layout, Timestamp::EPOCH)?));
        let omitted = amount(&quota.used, JOBS).saturating_sub(jobs.len() as u64);
        if omitted > 0 {
            out.push_str(&format!("\nand {omitted} more"));
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_shows_limits_only_where_they_are_set() {
        let quota = Quota {
            namespace: "shop".into(),
            limits: [(CPU.into(), 1000), ("device/gpu".into(), 2)].into(),
            used: [(CPU.into(), 1500), (MEMORY.into(), 1 << 30), (TASKS.into(), 3), (JOBS.into(), 1)].into(),
            waiting_nodes: [("logs".into(), 1)].into(),
        };
        let text = table(&[quota], &Layout::plain()).unwrap();
        let lines = text.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
        assert_eq!(
            Vec::from_iter(lines),
            [
                "shop 1.5/1 1GiB 3 1 gpu 0/2",
                "! shop is over its cpu limit: its jobs keep running, but cannot use more",
                "! shop/logs is waiting for quota to run on 1 more node"
            ]
        );
    }
}
