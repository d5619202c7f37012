//! Reads processes from `/proc`.

use std::fs;
use std::str::SplitWhitespace;

/// The ids of all processes; none if `/proc` cannot be read.
pub fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The fields of a `stat` file from the third, the state, on.
pub fn stat_fields(stat: &str) -> Option<SplitWhitespace<'_>> {
    // The second field is the name in brackets, which may itself contain spaces and brackets.
    let (_, rest) = stat.rsplit_once(')')?;
    Some(rest.split_whitespace())
}

/// A running process's start time in clock ticks since boot. With the pid, it identifies the process.
pub fn began(pid: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat_fields(&stat)?;
    let is_zombie = fields.next()? == "Z";
    // The start time is field 22.
    if is_zombie { None } else { fields.nth(18).map(ToOwned::to_owned) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_has_ended_has_no_begin_any_more() {
        let mut child = std::process::Command::new("/bin/sleep").arg("1000").spawn().unwrap();
        assert!(began(child.id()).is_some_and(|ticks| ticks.parse::<u64>().is_ok_and(|ticks| ticks > 0)));
        child.kill().unwrap();
        // It remains a zombie until it is reaped.
        while began(child.id()).is_some() {}
        child.wait().unwrap();
    }
}
