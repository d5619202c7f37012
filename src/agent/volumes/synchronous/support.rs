//! Finds out whether the machine has what synchronous disks need, and whether it still will after a reboot.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use tokio::sync::Mutex;

use super::tools::{Failure, STATUS_FILE, run, unsupported_drbd};
use crate::volumes::disk::find;

/// Each program, with its package in Debian.
const NEEDED: [(&str, &str); 9] = [
    ("drbdsetup", "drbd-utils"),
    ("drbdmeta", "drbd-utils"),
    ("mkfs.ext4", "e2fsprogs"),
    ("resize2fs", "e2fsprogs"),
    ("e2fsck", "e2fsprogs"),
    ("losetup", "mount"),
    ("mount", "mount"),
    ("cp", "coreutils"),
    ("nft", "nftables"),
];
/// The program that the kernel runs for the events of all devices.
const HELPER_PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";
/// Has a directory for each kernel release.
const MODULES: &str = "/lib/modules";
/// From this major version of Linux on, Ubuntu has no package of extra modules.
const UBUNTU_WITHOUT_EXTRA_MODULES: u64 = 7;

/// Why this machine cannot have synchronous volumes, with the remedy. Changes nothing.
pub async fn sync_obstacle() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("its agent does not run as root: run it as a service".to_owned());
    }
    if let Some((tool, package)) = NEEDED.into_iter().find(|(tool, _)| find(tool).is_none()) {
        return Some(format!("{tool} is not installed: install the package {package}"));
    }
    let defect = match fs::read_to_string(STATUS_FILE) {
        Ok(status) => unsupported_drbd(&status),
        Err(_) if find("modinfo").is_none() => {
            return Some("modinfo is not installed: install the package kmod".to_owned());
        }
        Err(_) => defect_of_running_kernel().await,
    };
    defect.map(|why| format!("its kernel {why}")).or_else(foreign_helper)
}

/// What can break synchronous volumes on a machine without an obstacle, with the remedies. Changes nothing.
pub async fn sync_hazard() -> Option<String> {
    let hazards = [rejected_configuration().await, defect_of_next_kernel().await];
    hazards.into_iter().flatten().reduce(|first, second| format!("{first}. Also, {second}"))
}

/// The same as [`defect_of_kernel`], for a module that is not loaded yet.
async fn defect_of_running_kernel() -> Option<String> {
    static LAST: Remembered = Remembered::new();
    let release = running_release();
    let index = Path::new(MODULES).join(&release).join("modules.dep.bin");
    let defect = LAST.unless_changed(&index, defect_of_kernel(&release)).await;
    defect.unwrap_or_else(|failure| Some(format!("cannot be examined: {}", failure.message)))
}

async fn defect_of_next_kernel() -> Option<String> {
    let next = next_release(&running_release(), installed_releases())?;
    let why = defect_of_kernel(&next).await.ok()??;
    Some(format!("they stop working here at the next reboot, because the newest kernel, {next}, {why}"))
}

/// What is wrong with the DRBD module of an installed kernel, with the remedy.
async fn defect_of_kernel(release: &str) -> Result<Option<String>, Failure> {
    match run(&format!("modinfo -k {release} drbd"), &[]).await {
        Ok(description) => Ok(unsupported_drbd(&description)),
        Err(failure) if failure.code.is_some() => {
            let system = fs::read_to_string("/etc/os-release").unwrap_or_default();
            Ok(Some(format!("has no DRBD module: {}", remedy(&system, release))))
        }
        Err(failure) => Err(failure),
    }
}

/// The last finding about a kernel. An idle node asks again and again, and must not start a process each time.
struct Remembered(Mutex<Option<Finding>>);

struct Finding {
    index_modified: Option<SystemTime>,
    defect: Option<String>,
}

impl Remembered {
    const fn new() -> Self {
        Self(Mutex::const_new(None))
    }

    /// Awaits `examine` only if the `index` of the modules has changed, which installing or removing one does.
    async fn unless_changed(
        &self,
        index: &Path,
        examine: impl Future<Output = Result<Option<String>, Failure>>,
    ) -> Result<Option<String>, Failure> {
        let mut last = self.0.lock().await;
        let index_modified = fs::metadata(index).and_then(|found| found.modified()).ok();
        if let Some(finding) = last.as_ref().filter(|finding| finding.index_modified == index_modified) {
            return Ok(finding.defect.clone());
        }
        let defect = examine.await?;
        *last = Some(Finding { index_modified, defect: defect.clone() });
        Ok(defect)
    }
}

fn running_release() -> String {
    fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}

/// A kernel that was removed can leave its directory of modules behind, so only those with an image count.
fn installed_releases() -> Vec<String> {
    let directories = fs::read_dir(MODULES).into_iter().flatten().flatten();
    let has_image = |release: &String| {
        [format!("/boot/vmlinuz-{release}"), format!("{MODULES}/{release}/vmlinuz")]
            .iter()
            .any(|image| Path::new(image).exists())
    };
    directories.filter_map(|entry| entry.file_name().into_string().ok()).filter(has_image).collect()
}

/// The numbers in a kernel's release, by which boot loaders choose the newest.
fn numbers(release: &str) -> Vec<u64> {
    release
        .split(|character: char| !character.is_ascii_digit())
        .filter_map(|part| part.parse().ok())
        .collect()
}

/// The kernel that the machine will boot, unless that is the one that runs.
fn next_release(running: &str, installed: Vec<String>) -> Option<String> {
    let newest = installed.into_iter().max_by_key(|release| numbers(release))?;
    (numbers(&newest) > numbers(running)).then_some(newest)
}

/// How a kernel gets the module. `system` is the text of `/etc/os-release`.
fn remedy(system: &str, release: &str) -> String {
    let id = system.lines().find_map(|line| line.strip_prefix("ID=")).unwrap_or_default();
    match id.trim_matches('"') {
        "ubuntu" => ubuntu_remedy(release),
        "debian" => "install and boot Debian's own kernel, such as linux-image-amd64".to_owned(),
        _ => "install and boot a kernel with DRBD 8.4, which is its option CONFIG_BLK_DEV_DRBD".to_owned(),
    }
}

fn ubuntu_remedy(release: &str) -> String {
    // Ubuntu's own releases look like 6.8.0-45-generic.
    let flavor = release.splitn(3, '-').nth(2);
    let has_extra_modules =
        numbers(release).first().is_some_and(|major| *major < UBUNTU_WITHOUT_EXTRA_MODULES);
    let metapackage = match flavor.filter(|flavor| has_extra_modules && *flavor != "kvm") {
        Some("generic") => "linux-image-extra-virtual".to_owned(),
        Some("lowlatency") => "linux-image-lowlatency".to_owned(),
        Some(flavor) => format!("linux-modules-extra-{flavor}"),
        None => return "install and boot the kernel of linux-image-generic".to_owned(),
    };
    format!(
        "install linux-modules-extra-{release}, and for later kernels the metapackage of its series, such as {metapackage}"
    )
}

/// The program that the kernel runs for every device. `None` while the module is not loaded.
fn helper() -> Option<String> {
    Some(fs::read_to_string(HELPER_PARAMETER).ok()?.trim().to_owned())
}

fn foreign_helper() -> Option<String> {
    let other = helper().filter(|helper| !helper.ends_with("/drbdadm"))?;
    Some(format!(
        "its DRBD helper is {other:?}, which can lose writes: set {HELPER_PARAMETER} to /sbin/drbdadm"
    ))
}

async fn rejected_configuration() -> Option<String> {
    helper()?;
    // It has no terminal, so it never reports to DRBD's usage counter, whatever `usage-count` says.
    let failure = run("drbdadm dump", &[]).await.err()?;
    Some(format!(
        "no copy can catch up while drbdadm rejects /etc/drbd.d, so correct that: {}",
        failure.message
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_kernel_is_the_newest_unless_that_runs() {
        let next = |running: &str, installed: &str| {
            next_release(running, installed.split_whitespace().map(str::to_owned).collect())
        };
        let ubuntu = "6.8.0-100-generic 6.8.0-99-generic";
        assert_eq!(next("6.8.0-99-generic", ubuntu).as_deref(), Some("6.8.0-100-generic"));
        assert_eq!(next("6.8.0-100-generic", ubuntu), None);
        let debian = "6.12.48+deb13-amd64 6.1.0-61-amd64";
        assert_eq!(next("6.1.0-61-amd64", debian).as_deref(), Some("6.12.48+deb13-amd64"));
        assert_eq!(next("6.12.48", ""), None);
    }

    #[test]
    fn the_remedy_names_packages_of_the_system_and_the_kernel() {
        let ubuntu = "VERSION_ID=\"24.04\"\nID=ubuntu\nID_LIKE=debian\n";
        for (system, release, ending) in [
            (ubuntu, "6.8.0-45-generic", "such as linux-image-extra-virtual"),
            (ubuntu, "6.8.0-1015-aws", "such as linux-modules-extra-aws"),
            (ubuntu, "5.15.0-1060-kvm", "the kernel of linux-image-generic"),
            (ubuntu, "7.0.0-14-aws", "the kernel of linux-image-generic"),
            (ubuntu, "6.6.87", "the kernel of linux-image-generic"),
            ("ID=\"debian\"\n", "6.6.87", "such as linux-image-amd64"),
            ("", "6.6.87", "CONFIG_BLK_DEV_DRBD"),
        ] {
            let found = remedy(system, release);
            assert!(found.ends_with(ending), "{release}: {found}");
        }
        assert!(remedy(ubuntu, "6.8.0-1015-aws").starts_with("install linux-modules-extra-6.8.0-1015-aws,"));
    }

    #[tokio::test]
    async fn a_kernel_is_examined_again_only_when_its_modules_change() {
        let directory = tempfile::tempdir().unwrap();
        let index = directory.path().join("modules.dep.bin");
        let last = Remembered::new();
        let ask = async |defect: Option<&str>| {
            last.unless_changed(&index, async { Ok(defect.map(str::to_owned)) }).await.unwrap()
        };
        let timeout = async { Err("modinfo does not respond".to_owned().into()) };
        last.unless_changed(&index, timeout).await.unwrap_err();
        assert_eq!(ask(Some("missing")).await.as_deref(), Some("missing"));
        assert_eq!(ask(None).await.as_deref(), Some("missing"));

        let file = fs::File::create(&index).unwrap();
        assert_eq!(ask(None).await, None);
        assert_eq!(ask(Some("removed")).await, None);
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(ask(Some("removed")).await.as_deref(), Some("removed"));
    }
}
