//! The series that are labelled by stack. The process's recorder cannot remove a series, so these are kept apart.

use std::collections::BTreeMap;
use std::sync::Mutex;

use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_base::sync::lock;

use crate::metrics::{STACK_CONDITIONS, STACK_HEALTH, stack_conditions, stack_health};

static STACKS: Mutex<Vec<StackGauges>> = Mutex::new(Vec::new());

/// The status of one stack.
#[derive(Clone, Debug)]
pub struct StackGauges {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its health in a word.
    pub health: String,
    /// The number of its conditions, by kind and severity.
    pub conditions: BTreeMap<(&'static str, String), u64>,
}

/// Replaces all series.
pub fn set(stacks: Vec<StackGauges>) {
    *lock(&STACKS) = stacks;
}

/// The series in Prometheus' text format.
pub(crate) fn render() -> String {
    let stacks = lock(&STACKS);
    if stacks.is_empty() {
        return String::new();
    }
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        STACK_HEALTH.describe();
        STACK_CONDITIONS.describe();
        for StackGauges { namespace, name, health, conditions } in stacks.iter() {
            stack_health(namespace, name, health, 1);
            for ((kind, severity), count) in conditions {
                stack_conditions(namespace, name, kind, severity, *count);
            }
        }
    });
    recorder.handle().render()
}
