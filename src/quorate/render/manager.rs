//! Cluster membership: roles, replication progress and addresses.

use quorate_base::Timestamp;
use quorate_wire::api::{GetClusterStatusResponse, Manager, ManagerRole};

use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::{NONE, or_none, short, span};

/// A manager this close to the leader's log has caught up.
const CAUGHT_UP: u64 = 1000;

/// A manager and its replication lag.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Row {
    pub(crate) manager: Manager,
    /// Lag in log entries. Only the leader reports it.
    pub(crate) behind: Option<u64>,
}

impl Row {
    pub(crate) fn of(response: &GetClusterStatusResponse) -> Vec<Self> {
        let last = response.raft.as_ref().map_or(0, |raft| raft.last_log_index);
        let reported = response.managers.iter().any(|manager| manager.matched_index.is_some());
        let behind = |manager: &Manager| last.saturating_sub(manager.matched_index.unwrap_or(0));
        let row = |manager: &Manager| Self {
            behind: reported.then(|| if manager.leader { 0 } else { behind(manager) }),
            manager: manager.clone(),
        };
        response.managers.iter().map(row).collect()
    }

    pub(crate) fn votes(&self) -> bool {
        self.manager.role() == ManagerRole::Voter
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.behind.is_some_and(|behind| behind <= CAUGHT_UP)
    }

    fn role(&self) -> String {
        match &self.manager {
            _ if self.votes() => "voter".to_owned(),
            manager if !manager.replaces.is_empty() => format!("learner, replaces {}", manager.replaces),
            manager if manager.to_vote => "learner, to vote".to_owned(),
            _ => "learner".to_owned(),
        }
    }

    /// Describes the progress of a joining manager.
    pub(crate) fn progress(&self) -> String {
        let name = &self.manager.name;
        match self.behind {
            _ if self.votes() => format!("{name} is a voter"),
            _ if self.has_caught_up() => format!("{name} has caught up"),
            _ if self.manager.matched_index.is_none() => format!("{name} is receiving the state"),
            Some(behind) => format!("{name} is {behind} entries behind"),
            None => format!("{name} is catching up"),
        }
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("leads", "", Align::Left, Keep::Always, |row, _| if row.manager.leader { "*" } else { "" }.into()),
    column("name", "NAME", Align::Left, Keep::Always, |row, _| row.manager.name.as_str().into()),
    column("role", "ROLE", Align::Left, Keep::Always, |row, _| row.role().into()),
    column("behind", "BEHIND", Align::Right, Keep::Until(4), |row, _| {
        row.behind.map_or_else(|| NONE.into(), Cell::number)
    }),
    column("heard", "HEARD", Align::Right, Keep::Until(3), |row, _| match &row.manager.last_answer {
        Some(response) if !row.manager.leader => short(span(response)).into(),
        _ => NONE.into(),
    }),
    column("raft", "RAFT ADDRESS", Align::Left, Keep::Until(5), |row, _| {
        or_none(&row.manager.raft_address).into()
    }),
    column("api", "API ADDRESS", Align::Left, Keep::Until(2), |row, _| {
        or_none(&row.manager.api_address).into()
    }),
    column("agents", "AGENT ADDRESS", Align::Left, Keep::Wide, |row, _| {
        or_none(&row.manager.agent_address).into()
    }),
    column("id", "RAFT ID", Align::Left, Keep::Wide, |row, _| row.manager.raft_id.as_str().into()),
    column("version", "VERSION", Align::Left, Keep::Until(1), |row, _| {
        or_none(&row.manager.binary_version).into()
    }),
];

pub(crate) fn table(rows: &[Row], layout: &Layout) -> Result<String, String> {
    let text = draw(COLUMNS, rows, layout, Timestamp::EPOCH)?;
    Ok(if rows.is_empty() { "this manager has not joined a cluster yet".to_owned() } else { text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_progress_is_described() {
        let row = |role: ManagerRole, matched_index, behind| Row {
            manager: Manager { name: "m4".into(), role: role.into(), matched_index, ..Manager::default() },
            behind,
        };
        for (row, expected) in [
            (row(ManagerRole::Voter, None, None), "m4 is a voter"),
            (row(ManagerRole::Learner, None, Some(90_000)), "m4 is receiving the state"),
            (row(ManagerRole::Learner, Some(10), Some(90_000)), "m4 is 90000 entries behind"),
            (row(ManagerRole::Learner, Some(90_000), Some(10)), "m4 has caught up"),
            (row(ManagerRole::Learner, Some(1), None), "m4 is catching up"),
        ] {
            assert_eq!(row.progress(), expected);
        }
    }
}
