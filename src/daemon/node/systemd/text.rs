//! The text of a node's unit.

use std::path::Path;

use crate::error::Error;

const TEMPLATE: &str = include_str!("../../../../config/systemd/quorate.service");
/// The key that marks a unit as up to date.
const REVISION: &str = "X-QuorateRevision";
/// The sections and keys of the settings that the unit of 0.2.0 lacks.
const ADDED: [(&str, &str); 5] = [
    ("[Unit]", REVISION),
    ("[Unit]", "WantsMountsFor"),
    ("[Service]", "OOMScoreAdjust"),
    ("[Service]", "MemoryMin"),
    ("[Service]", "CPUWeight"),
];

pub(super) fn render(program: &Path, data_dir: &Path) -> Result<String, Error> {
    // systemd refuses these in the path of an executable, even if they are escaped.
    if program.to_str().is_none_or(|text| text.contains(|c: char| c.is_control() || "\"'\\$".contains(c))) {
        return Err(Error::invalid(format!("systemd cannot run {program:?}: move it to /usr/local/bin")));
    }
    let condition = format!("Executable={}\n", program.to_string_lossy().replace('%', "%%"));
    Ok(template_for(data_dir)
        .replace("Executable=/usr/bin/quorate\n", &condition)
        .replace("/usr/bin/quorate node run\n", &format!("{} {}", quote(program), arguments(data_dir))))
}

pub(super) fn arguments(data_dir: &Path) -> String {
    format!("node run --data-dir {}\n", quote(data_dir))
}

fn template_for(data_dir: &Path) -> String {
    TEMPLATE.replace("MountsFor=/var/lib/quorate/node\n", &format!("MountsFor={}\n", quote_value(data_dir)))
}

/// The unit of an earlier release with the current settings, or `None` if it has them. Whatever the operator has set or
/// added stays.
pub(super) fn update(old: &str, data_dir: &Path) -> Option<String> {
    if setting(old, REVISION).is_some() {
        return None;
    }
    let template = template_for(data_dir);
    let mut new = String::new();
    for line in old.lines() {
        match line.strip_prefix("After=network-online.target docker.service") {
            Some(others) => new.extend(["After=network-online.target", others, "\n"]),
            None => new.extend([line, "\n"]),
        }
        let added =
            ADDED.iter().filter(|(section, key)| *section == line.trim() && setting(old, key).is_none());
        new.extend(added.filter_map(|(_, key)| setting(&template, key)).flat_map(|line| [line, "\n"]));
    }
    Some(new)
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
        let expected = "[Unit]\nX-QuorateRevision=2\nWantsMountsFor=\"/a $b\"\n\
                        After=network-online.target nfs.service\n\n\
                        [Service]\nOOMScoreAdjust=-900\nMemoryMin=256M\nCPUWeight = 7\nNice=1\n";
        assert_eq!(new, expected);
        assert_eq!(update(&new, Path::new("/a $b")), None);
        assert_eq!(update(TEMPLATE, Path::new("/d")), None);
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
