//! The metrics reference, the alert rules and the dashboard match the metric definitions.

use std::collections::BTreeSet;

use quorate_telemetry::metrics::{ALL, Kind};

const REFERENCE: &str = include_str!("../../../../docs/reference/metrics.md");
const ALERTS: &str = include_str!("../../../../config/alerts.yml");
const DASHBOARD: &str = include_str!("../../../../config/grafana.json");

/// The metrics that `text` names: words with our prefix.
fn named(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("quorate_")).collect()
}

#[test]
fn the_reference_describes_each_metric_and_no_other() {
    let rows: BTreeSet<&str> = REFERENCE.lines().filter(|line| line.starts_with("| `quorate_")).collect();
    for metric in ALL {
        let kind = match metric.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let labels = match metric.labels {
            [] => String::new(),
            labels => format!("{{{}}}", labels.join(",")),
        };
        let row = format!("| `{}{labels}` | {kind} | {} |", metric.name, metric.help);
        assert!(rows.contains(row.as_str()), "docs/reference/metrics.md lacks this row:\n{row}");
    }
    assert_eq!(rows.len(), ALL.len(), "docs/reference/metrics.md lists a metric that does not exist");
}

#[test]
fn alerts_and_the_dashboard_use_exported_metrics() {
    let exported: BTreeSet<String> = ALL
        .iter()
        .flat_map(|metric| match metric.kind {
            Kind::Histogram => {
                ["_bucket", "_sum", "_count"].map(|end| format!("{}{end}", metric.name)).to_vec()
            }
            Kind::Counter | Kind::Gauge => vec![metric.name.to_owned()],
        })
        .collect();
    for (file, names) in [("alerts.yml", named(ALERTS)), ("grafana.json", named(DASHBOARD))] {
        assert!(!names.is_empty());
        for name in names {
            assert!(exported.contains(name), "config/{file} names {name}, which is not exported");
        }
    }
}
