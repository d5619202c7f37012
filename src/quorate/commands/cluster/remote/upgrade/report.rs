//! The result of `cluster upgrade`, which is also its JSON output.

use serde::Serialize;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) target: String,
    pub(super) dry_run: bool,
    /// The steps that this run took, or would take.
    pub(super) steps: Vec<Restart>,
    /// The members that run an older version after those steps.
    pub(super) remaining: Vec<String>,
    pub(super) backup: Option<String>,
    pub(super) cluster_version: u32,
}

#[derive(Debug, Serialize)]
pub(super) struct Restart {
    pub(super) name: String,
    pub(super) host: String,
    pub(super) unit: String,
    pub(super) package: String,
}

impl Report {
    pub(super) fn to_text(&self) -> String {
        let target = &self.target;
        let verb = if self.dry_run { "would upgrade" } else { "upgraded" };
        let line =
            |step: &Restart| format!("{verb} {} to {target} ({} on {})", step.name, step.unit, step.host);
        let mut lines: Vec<String> = self.steps.iter().map(line).collect();
        lines.extend(self.backup.iter().map(|backup| format!("backup: {backup}")));
        if !self.remaining.is_empty() {
            lines.push(format!("left for a later run: {}", self.remaining.join(", ")));
        } else if !self.dry_run || self.steps.is_empty() {
            lines.push(format!(
                "every manager and agent runs {target}; the cluster version is {}",
                self.cluster_version
            ));
        }
        if self.dry_run {
            lines.push("nothing was changed".to_owned());
        }
        lines.join("\n")
    }
}
