//! The text of a node's unit.

use std::path::{Path, PathBuf};

use crate::error::Error;

const TEMPLATE: &str = include_str!("../../../../config/systemd/quorate.service");
/// The key that marks a unit as up to date.
const REVISION: &str = "X-QuorateRevision";
/// The mount units that the template names.
const DEFAULT_MOUNTS: &str = "var.mount var-lib.mount var-lib-quorate.mount var-lib-quorate-node.mount";
/// The longest name of a unit.
const MAX_NAME: usize = 255;
/// The keys of `[Service]` that the unit of 0.2.0 lacks.
const ADDED: [&str; 3] = ["OOMScoreAdjust", "MemoryMin", "CPUWeight"];

pub(super) fn render(program: &Path, data_dir: &Path) -> Result<String, Error> {
    // systemd refuses these in the path of an executable, even if they are escaped.
    if program.to_str().is_none_or(|text| text.contains(|c: char| c.is_control() || "\"'\\$".contains(c))) {
        return Err(Error::invalid(format!("systemd cannot run {program:?}: move it to /usr/local/bin")));
    }
    let condition = format!("Executable={}\n", program.to_string_lossy().replace('%', "%%"));
    Ok(TEMPLATE
        .replace(DEFAULT_MOUNTS, &mount_units(data_dir))
        .replace("Executable=/usr/bin/quorate\n", &condition)
        .replace("/usr/bin/quorate node run\n", &format!("{} {}", quote(program), arguments(data_dir))))
}

pub(super) fn arguments(data_dir: &Path) -> String {
    format!("node run --data-dir {}\n", quote(data_dir))
}

/// The data directory in a unit that [`render`] has written.
pub(super) fn data_dir(unit: &str) -> Option<PathBuf> {
    let quoted = setting(unit, "ExecStart")?.split_once(" node run --data-dir \"")?.1;
    let mut characters = quoted.chars();
    let mut path = String::new();
    loop {
        match characters.next()? {
            '"' => return Some(path.into()),
            '\\' | '%' | '$' => path.push(characters.next()?),
            plain => path.push(plain),
        }
    }
}

/// The names that mount units at `dir` and above it would have, as systemd.unit(5) escapes them. systemd ignores a
/// wanted unit that does not exist.
fn mount_units(dir: &Path) -> String {
    let mut stem = String::new();
    let mut units = Vec::new();
    for component in dir.iter().filter(|component| *component != "/") {
        if !stem.is_empty() {
            stem.push('-');
        }
        for &byte in component.as_encoded_bytes() {
            let is_inner_dot = byte == b'.' && !stem.is_empty();
            if byte.is_ascii_alphanumeric() || b":_".contains(&byte) || is_inner_dot {
                stem.push(char::from(byte));
            } else {
                stem.push_str(&format!("\\x{byte:02x}"));
            }
        }
        units.push(format!("{stem}.mount"));
    }
    units.retain(|unit| unit.len() <= MAX_NAME);
    units.join(" ")
}

/// The unit of an earlier release with the current settings, or `None` if it has them. Whatever the operator has set or
/// added stays.
pub(super) fn update(old: &str, data_dir: &Path) -> Option<String> {
    let revision_line = setting(TEMPLATE, REVISION)?;
    if revision(old) >= revision(TEMPLATE) {
        return None;
    }
    let is_first_release = revision(old).is_none();
    let mounts = format!("Wants={0}\nAfter={0}", mount_units(data_dir));
    let old_mounts = format!("WantsMountsFor={}", quote_value(data_dir));
    let mut lines = Vec::new();
    for line in old.lines() {
        let engine_order = line.strip_prefix("After=network-online.target docker.service");
        lines.push(match engine_order.filter(|_| is_first_release) {
            Some(others) => format!("After=network-online.target{others}"),
            None if line == old_mounts => mounts.clone(),
            None if setting(line, REVISION).is_some() => revision_line.to_owned(),
            None => line.to_owned(),
        });
        match line.trim() {
            "[Unit]" if is_first_release => lines.extend([revision_line.to_owned(), mounts.clone()]),
            "[Service]" if is_first_release => {
                let missing = ADDED.iter().filter(|key| setting(old, key).is_none());
                lines.extend(missing.filter_map(|key| setting(TEMPLATE, key)).map(str::to_owned));
            }
            _ => {}
        }
    }
    Some(lines.join("\n") + "\n")
}

fn revision(unit: &str) -> Option<u32> {
    setting(unit, REVISION)?.split_once('=')?.1.trim().parse().ok()
}

/// The line that sets `key`.
fn setting<'a>(unit: &'a str, key: &str) -> Option<&'a str> {
    unit.lines().find(|line| line.split_once('=').is_some_and(|(name, _)| name.trim() == key))
}

/// Quotes a word of `ExecStart`, where `$` starts a variable.
fn quote(path: &Path) -> String {
    quote_value(path).replace('$', "$$")
}

/// Quotes a word of a setting, where `%` starts a specifier.
fn quote_value(path: &Path) -> String {
    format!("\"{}\"", path.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_text_in_the_unit() {
        let unit = render(Path::new("/opt/my tools/quorate"), Path::new(r#"/a "b" %h $HOME\"#)).unwrap();
        let expected = r#"ExecStart="/opt/my tools/quorate" node run --data-dir "/a \"b\" %%h $$HOME\\""#;
        assert!(unit.lines().any(|line| line == expected), "{unit}");
        assert_eq!(data_dir(&unit).unwrap(), Path::new(r#"/a "b" %h $HOME\"#));
        assert!(unit.contains("\nConditionFileIsExecutable=/opt/my tools/quorate\n"), "{unit}");
        assert_eq!(
            render(Path::new("/a\nb"), Path::new("/d")).unwrap_err().kind,
            crate::error::ErrorKind::Invalid
        );
    }

    #[test]
    fn an_update_keeps_the_operators_edits_and_happens_once() {
        let old = "[Unit]\nAfter=network-online.target docker.service nfs.service\n\n[Service]\nCPUWeight = 7\nNice=1\n";
        let new = update(old, Path::new("/a $b")).unwrap();
        let expected = "[Unit]\nX-QuorateRevision=3\nWants=a\\x20\\x24b.mount\nAfter=a\\x20\\x24b.mount\n\
                        After=network-online.target nfs.service\n\n\
                        [Service]\nOOMScoreAdjust=-900\nMemoryMin=256M\nCPUWeight = 7\nNice=1\n";
        assert_eq!(new, expected);
        assert_eq!(update(&new, Path::new("/a $b")), None);
        assert_eq!(update(TEMPLATE, Path::new("/d")), None);
    }

    #[test]
    fn the_unit_waits_for_its_mounts_with_any_systemd() {
        assert_eq!(mount_units(Path::new("/var/lib/quorate/node")), DEFAULT_MOUNTS);
        assert_eq!(mount_units(Path::new("/.a/b-c.d")), r"\x2ea.mount \x2ea-b\x2dc.d.mount");
        let mounts = "Wants=srv.mount srv-q.mount\nAfter=srv.mount srv-q.mount\n";
        assert!(render(Path::new("/q"), Path::new("/srv/q")).unwrap().contains(mounts));

        let old = "[Unit]\nWantsMountsFor=\"/srv/q\"\nX-QuorateRevision=2\n[Service]\n";
        let expected = format!("[Unit]\n{mounts}X-QuorateRevision=3\n[Service]\n");
        assert_eq!(update(old, Path::new("/srv/q")), Some(expected));
    }

    #[test]
    fn units_always_restart_and_leave_tasks_running() {
        let agent = include_str!("../../../../config/systemd/quorate-agent.service");
        let manager = include_str!("../../../../config/systemd/quorate-manager.service");
        let has =
            |unit: &str, lines: &str| lines.split(' ').all(|wanted| unit.lines().any(|line| line == wanted));
        for unit in [TEMPLATE, agent, manager] {
            assert!(has(unit, "Type=notify Restart=always StartLimitIntervalSec=0"), "{unit}");
            assert!(has(unit, "OOMScoreAdjust=-900 CPUWeight=1000 After=network-online.target"), "{unit}");
        }
        for unit in [TEMPLATE, agent] {
            assert!(has(unit, "KillMode=process Delegate=yes OOMPolicy=continue"), "{unit}");
        }
    }
}
