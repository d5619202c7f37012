//! Installs the kernel module that synchronous volumes need.

use super::machine::Machine;
use crate::cli::failure::Failure;
use crate::cli::node_flags::SetupArgs;

const SCRIPT: &str = concat!(include_str!("apt.sh"), include_str!("kernel.sh"));

/// Fails only with the connection. A machine without the module still becomes a node, and `doctor` names what it lacks.
pub(super) async fn install_modules(machine: &Machine<'_>, setup: &SetupArgs) -> Result<(), Failure> {
    if !setup.options.dedicated {
        let printed = machine.run_in_turn(SCRIPT, &[]).await?;
        printed.stderr.lines().for_each(|note| machine.announce(note));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Command;

    use super::*;

    /// Stands in for each program that the script asks. The file `installed` lists the packages, and `changes` what apt did.
    const MOCK: &str = r#"#!/bin/sh
for last; do :; done
case ${0##*/} in
    uname) echo "$RUNNING" ;;
    modinfo) grep -qx -e "linux-modules-extra-$2" -e "drbd-within-$2" installed ;;
    dpkg-query)
        case $last in
            *'*') sed 's/^/installed /' installed ;;
            *) grep -qx "$last" installed && printf installed ;;
        esac ;;
    apt-mark) echo "$*" >>changes ;;
    apt-get)
        case $* in
            *' update') echo update >>changes ;;
            *"$UNAVAILABLE") echo 'E: unavailable' && exit 100 ;;
            *' satisfy --no-remove '*) echo "$last" | tee -a installed >>changes ;;
            *) echo "unexpected: $*" >>changes ;;
        esac ;;
esac
"#;

    /// Runs the script on a machine with these packages. Returns what apt did, and the notes.
    fn run(running: &str, installed: &str, unavailable: Option<&str>) -> (Vec<String>, String) {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| directory.path().join(name);
        for program in ["uname", "modinfo", "dpkg-query", "apt-mark", "apt-get"] {
            fs::write(file(program), MOCK).unwrap();
            fs::set_permissions(file(program), fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(file("installed"), installed.replace(' ', "\n") + "\n").unwrap();
        fs::write(file("changes"), "").unwrap();
        let output = Command::new("sh")
            .args(["-euc", SCRIPT])
            .current_dir(&directory)
            .env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()))
            .envs([("RUNNING", running), ("UNAVAILABLE", unavailable.unwrap_or("no-such-package"))])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let changes = fs::read_to_string(file("changes")).unwrap();
        (changes.lines().map(str::to_owned).collect(), String::from_utf8(output.stderr).unwrap())
    }

    /// The packages of an Ubuntu kernel without its extra modules, and `others`.
    fn ubuntu(release: &str, others: &str) -> String {
        format!("linux-image-{release} linux-modules-{release} {others}")
    }

    #[test]
    fn ubuntu_gets_the_running_kernels_modules_and_the_metapackage_of_its_series() {
        for (release, images, metapackage) in [
            ("6.8.0-45-generic", "linux-image-virtual", "linux-image-extra-virtual"),
            ("6.14.0-9-generic", "linux-image-virtual-hwe-24.04", "linux-image-extra-virtual-hwe-24.04"),
            ("6.8.0-1015-aws", "linux-image-aws linux-image-virtual", "linux-modules-extra-aws"),
            ("6.8.0-1015-azure", "linux-image-azure-lts-24.04", "linux-modules-extra-azure-lts-24.04"),
        ] {
            let modules = format!("linux-modules-extra-{release}");
            let (changes, _) = run(release, &ubuntu(release, images), None);
            assert_eq!(changes, ["update", &modules, &format!("auto {modules}"), metapackage]);
        }
    }

    #[test]
    fn modules_that_were_installed_for_one_kernel_follow_its_updates() {
        let others = "linux-modules-extra-6.8.0-9-gcp linux-image-gcp linux-image-6.8.0-10-gcp";
        let (changes, _) = run("6.8.0-9-gcp", &ubuntu("6.8.0-9-gcp", others), None);
        let next = "linux-modules-extra-6.8.0-10-gcp";
        assert_eq!(changes, ["update", "linux-modules-extra-gcp", next, &format!("auto {next}")]);
    }

    #[test]
    fn apt_is_left_alone_where_it_has_nothing_to_add() {
        let generic = "6.8.0-45-generic";
        let complete = |images: &str| ubuntu(generic, &format!("linux-modules-extra-{generic} {images}"));
        for (release, installed) in [
            (generic, complete("linux-image-generic")),
            (generic, complete("linux-image-virtual linux-image-extra-virtual linux-image-generic")),
            ("7.0.0-14-aws", ubuntu("7.0.0-14-aws", "drbd-within-7.0.0-14-aws linux-image-aws")),
            ("6.1.0-61-cloud-amd64", "linux-image-6.1.0-61-cloud-amd64 linux-image-cloud-amd64".to_owned()),
            (generic, "a-container-has-no-kernel".to_owned()),
        ] {
            assert_eq!(run(release, &installed, None), (Vec::new(), String::new()), "{installed}");
        }
    }

    #[test]
    fn a_package_that_is_unavailable_is_named_and_stops_nothing() {
        let modules = "linux-modules-extra-6.8.0-1015-aws";
        let (changes, notes) =
            run("6.8.0-1015-aws", &ubuntu("6.8.0-1015-aws", "linux-image-aws"), Some(modules));
        assert_eq!(changes, ["update", "linux-modules-extra-aws"]);
        assert!(notes.starts_with(&format!("cannot install {modules}, which provides DRBD: E: ")), "{notes}");
    }
}
