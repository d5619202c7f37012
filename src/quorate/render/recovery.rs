//! Recovery reports: the inspected data directories and possible data loss.

use quorate_raft::{NewEpoch, OfflineStore, Voter};
use serde::Serialize;
use serde_json::{Value, json};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::NONE;

/// One data directory. 64-bit numbers are strings, as in the API's JSON.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    data_dir: String,
    manager: String,
    epoch: String,
    term: String,
    revision: String,
    committed: String,
    newest_write: String,
    damage: Vec<String>,
    chosen: bool,
}

const COLUMNS: &[Column<Row>] = &[
    column("", "", Align::Left, Keep::Always, |row, _| Cell::from(if row.chosen { "*" } else { "" })),
    column("manager", "MANAGER", Align::Left, Keep::Always, |row, _| text(&row.manager)),
    column("epoch", "EPOCH", Align::Right, Keep::Always, |row, _| text(&row.epoch)),
    column("term", "TERM", Align::Right, Keep::Always, |row, _| text(&row.term)),
    column("revision", "REVISION", Align::Right, Keep::Always, |row, _| text(&row.revision)),
    column("committed", "COMMITTED", Align::Right, Keep::Always, |row, _| text(&row.committed)),
    column("newest", "NEWEST WRITE", Align::Left, Keep::Always, |row, _| text(&row.newest_write)),
    column("dir", "DATA DIRECTORY", Align::Left, Keep::Always, |row, _| text(&row.data_dir)),
];

fn text(text: &str) -> Cell {
    if text.is_empty() { NONE.into() } else { text.into() }
}

/// The result of inspecting data directories.
pub(crate) struct Findings<'a> {
    /// The directory to recover from.
    pub(crate) best: &'a OfflineStore,
    /// All readable directories, including `best`.
    pub(crate) all: &'a [OfflineStore],
    /// Path and error of each unusable directory.
    pub(crate) unusable: &'a [(String, String)],
    /// Voters that are still running.
    pub(crate) answering: &'a [Voter],
}

impl Findings<'_> {
    fn rows(&self) -> Vec<Row> {
        let row = |one: &OfflineStore| Row {
            data_dir: one.path.display().to_string(),
            manager: one.manager.clone(),
            epoch: one.rank().0.to_string(),
            term: one.last.term.to_string(),
            revision: one.last.index.to_string(),
            committed: one.committed.to_string(),
            newest_write: one.newest.map(|at| at.to_string()).unwrap_or_default(),
            damage: one.damage.clone(),
            chosen: std::ptr::eq(one, self.best),
        };
        let unusable = self.unusable.iter().map(|(data_dir, why)| Row {
            data_dir: data_dir.clone(),
            damage: vec![why.clone()],
            ..Row::default()
        });
        self.all.iter().map(row).chain(unusable).collect()
    }

    /// Describes writes that may be lost, and uncommitted ones that would be kept.
    fn verdict(&self) -> Vec<String> {
        let best = self.best;
        let absent = self.best.may_miss(self.all);
        let last = best.last.index;
        let voters = best.voters.len();
        let lost = if best.is_unused() {
            format!("{} was already recovered or restored, and has not run since: start it", best.manager)
        } else if absent.is_empty() {
            format!(
                "no acknowledged write of epoch {} is missing, provided no directory was restored from a copy: fewer than {} of \
                 {voters} voters are absent",
                best.rank().0,
                best.quorum()
            )
        } else {
            let newest = best.newest.map(|at| format!(", made after {at}")).unwrap_or_default();
            let names = names(&absent);
            format!(
                "acknowledged writes may be missing: any after revision {last}{newest}, that only {names} had"
            )
        };
        let unsure = last.0.saturating_sub(best.committed.0);
        let kept = format!(
            "revisions after {} ({unsure} in total) are kept, although they may not have been acknowledged",
            best.committed
        );
        let running = format!(
            "still running: {}; stop them first and include their data directories",
            names(self.answering)
        );
        let mut lines = vec![lost];
        lines.extend((unsure > 0).then_some(kept));
        lines.extend((!self.answering.is_empty()).then_some(running));
        lines
    }

    pub(crate) fn to_text(&self, layout: &Layout) -> Result<String, String> {
        let rows = self.rows();
        let mut out = draw(COLUMNS, &rows, layout, quorate_base::Timestamp::EPOCH)?;
        for row in rows.iter().filter(|row| !row.damage.is_empty()) {
            let note = format!("! {}: {}", row.data_dir, row.damage.join("; "));
            out.push_str(&format!("\n{}", layout.style.tint(Tint::Warn, &note)));
        }
        out.push_str(&format!("\n\n{}", self.verdict().join("\n")));
        Ok(out)
    }

    pub(crate) fn to_json(&self) -> Value {
        let names = |voters: &[Voter]| voters.iter().map(|voter| voter.name.clone()).collect::<Vec<_>>();
        json!({
            "clusterId": self.best.cluster.to_string(),
            "dataDirs": self.rows(),
            "voters": names(&self.best.voters),
            "answering": names(self.answering),
            "mayMissWritesOf": names(&self.best.may_miss(self.all)),
            "notes": self.verdict(),
        })
    }
}

fn names(voters: &[Voter]) -> String {
    voters.iter().map(|voter| voter.name.as_str()).collect::<Vec<_>>().join(" and ")
}

/// Describes the new epoch and the next steps. `command` starts the manager.
pub(crate) fn founded(new: &NewEpoch, command: Option<&str>, mtls: bool) -> String {
    let mut out = format!(
        "manager {} begins epoch {} of cluster {} at revision {}",
        new.manager, new.epoch, new.cluster, new.revision
    );
    if let Some(kept) = &new.kept {
        out.push_str(&format!("\nits previous data is kept in {}", kept.display()));
    }
    out.push_str(&format!("\nnext: start {}", new.manager));
    out.extend(command.map(|command| format!(" with {command}")));
    if mtls {
        for other in &new.others {
            out.push_str(&format!(
                "\nthen, to bring back {other}: quorate cluster token create --role manager --node {other}"
            ));
        }
    } else if !new.others.is_empty() {
        out.push_str(&format!(
            "; then start {} with empty data directories so that they rejoin",
            new.others.join(", ")
        ));
    }
    out
}

/// The new epoch as JSON.
pub(crate) fn founded_json(new: &NewEpoch) -> Value {
    json!({
        "manager": new.manager,
        "raftId": format!("{:016x}", new.id.0),
        "clusterId": new.cluster.to_string(),
        "epoch": new.epoch.to_string(),
        "revision": new.revision.to_string(),
        "mayJoin": new.others,
        "kept": new.kept,
    })
}
