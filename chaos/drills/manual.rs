//! Reads the commands that drills execute from the manual: lines like `m1$ quorate cluster status`.

use std::path::Path;

use anyhow::{Context as _, Result};

/// A command and the host it runs on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// The second-level heading above it.
    pub(crate) section: String,
    pub(crate) host: String,
    pub(crate) command: String,
}

/// The commands of a page.
pub(crate) fn steps(root: &Path, page: &str) -> Result<Vec<Step>> {
    Ok(parse(&std::fs::read_to_string(root.join(page)).with_context(|| format!("cannot read {page}"))?))
}

fn parse(text: &str) -> Vec<Step> {
    let mut section = "";
    let mut steps = Vec::new();
    for line in text.lines() {
        section = line.strip_prefix("## ").unwrap_or(section);
        if let Some((host, command)) = line.split_once("$ ")
            && host.strip_prefix(['m', 'n']).is_some_and(|number| number.parse::<u8>().is_ok())
        {
            steps.push(Step {
                section: section.to_owned(),
                host: host.to_owned(),
                command: command.to_owned(),
            });
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_with_a_host_prompt_are_commands() {
        let steps = parse(
            "# Title\n```console\nm2$ quorate ps\nm1  leader $ 5\n```\n## Next\nm3 is lost\nn1$ ls -l\n",
        );
        let found: Vec<[&str; 3]> =
            steps.iter().map(|step| [&*step.section, &*step.host, &*step.command]).collect();
        assert_eq!(found, [["", "m2", "quorate ps"], ["Next", "n1", "ls -l"]]);
    }
}
