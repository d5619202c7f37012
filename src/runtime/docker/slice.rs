//! Chooses the systemd slice of new containers.

use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum};

use crate::systemd;

/// The cgroup parent of containers whose job names none. In the tasks' slice they share one CPU weight and one limit of
/// process IDs, however many they are.
pub(super) fn default_parent(info: &SystemInfo, config: &serde_json::Value) -> Option<&'static str> {
    systemd::service()?;
    accepts_slice(info, config).then_some(systemd::TASK_SLICE)
}

/// A parent that the operator has configured stays.
fn accepts_slice(info: &SystemInfo, config: &serde_json::Value) -> bool {
    let has_parent = config["cgroup-parent"].as_str().is_some_and(|parent| !parent.is_empty());
    let is_rootless = info.security_options.iter().flatten().any(|option| option.contains("rootless"));
    info.cgroup_driver == Some(SystemInfoCgroupDriverEnum::SYSTEMD) && !is_rootless && !has_parent
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_a_system_engine_without_a_parent_of_its_own_uses_the_slice() {
        for (driver, security, config, expected) in [
            ("systemd", "name=seccomp", "", true),
            ("systemd", "name=seccomp", r#"{"debug": true}"#, true),
            ("systemd", "name=seccomp", r#"{"cgroup-parent": "own.slice"}"#, false),
            ("systemd", "name=rootless", "", false),
            ("cgroupfs", "name=seccomp", "", false),
        ] {
            let info = from_value(json!({"CgroupDriver": driver, "SecurityOptions": [security]})).unwrap();
            let config = serde_json::from_str(config).unwrap_or_default();
            assert_eq!(accepts_slice(&info, &config), expected, "{driver} {security} {config}");
        }
    }
}
