//! Applies `mountOptions` to the mounts of a create request.

use bollard::ClientVersion;
use bollard::models::{HostConfig, Mount, MountType};
use quorate_model::ContainerSpec;
use quorate_model::options::MountOptions;

use super::options::if_set;
use crate::fault::Fault;

/// Older engines ignore a subpath, and would mount the whole volume.
const SUBPATH_API: (usize, usize) = (1, 45);

/// Refuses options that an engine of this API `version` would ignore.
pub(super) fn check_engine(spec: &ContainerSpec, version: &ClientVersion) -> Result<(), Fault> {
    match spec.options.mount_options.iter().find(|options| !options.subpath.is_empty()) {
        Some(options) if (version.major_version, version.minor_version) < SUBPATH_API => {
            Err(Fault::permanent(format!(
                "the subpath of mount {} needs Docker Engine 26 or later on this node",
                options.target
            )))
        }
        _ => Ok(()),
    }
}

pub(super) fn apply(host: &mut HostConfig, all: Vec<MountOptions>) {
    for options in all {
        let mounts = host.mounts.get_or_insert_default();
        let Some(index) = mounts.iter().position(|mount| mount.target.as_ref() == Some(&options.target))
        else {
            continue;
        };
        if let Some(bind) = adjust(&mut mounts[index], options) {
            mounts.remove(index);
            host.binds.get_or_insert_default().push(bind);
        }
    }
}

/// Returns the mount in `-v` syntax if it needs that: only there does every engine create a source or relabel it.
fn adjust(mount: &mut Mount, options: MountOptions) -> Option<String> {
    let MountOptions {
        target,
        create_source,
        propagation,
        relabel,
        no_copy,
        subpath,
        name_suffix,
        tmpfs_flags,
        // For the scheduler.
        holds_data: _,
        // The runner delivers them.
        files: _,
    } = options;
    if mount.typ == Some(MountType::VOLUME) {
        mount.source.iter_mut().for_each(|source| source.push_str(&name_suffix));
        let volume = mount.volume_options.get_or_insert_default();
        volume.no_copy = if_set(no_copy).or(volume.no_copy);
        volume.subpath = if_set(subpath);
        let driver = volume.driver_config.as_mut().and_then(|driver| driver.options.as_mut());
        if let Some(flags) = driver.and_then(|options| options.get_mut("o")) {
            // Later flags override the defaults.
            flags.extend(tmpfs_flags.iter().flat_map(|flag| [",", flag.as_str()]));
        }
        if volume.driver_config.is_some() || volume.subpath.is_some() || volume.labels.is_some() {
            return None;
        }
    } else if !propagation.is_empty() {
        mount.bind_options.get_or_insert_default().propagation = propagation.parse().ok();
    }
    let source = mount.source.as_ref().filter(|_| create_source || !relabel.is_empty())?;
    let flags = [
        if mount.read_only == Some(true) { "ro" } else { "rw" },
        if no_copy && mount.typ == Some(MountType::VOLUME) { "nocopy" } else { "" },
        propagation.as_str(),
        match relabel.as_str() {
            "shared" => "z",
            "private" => "Z",
            _ => "",
        },
    ];
    let flags: Vec<&str> = flags.into_iter().filter(|flag| !flag.is_empty()).collect();
    Some(format!("{source}:{target}:{}", flags.join(",")))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn mount_options_reach_the_mount_with_their_target() {
        let mounts = json!([
            {"Type": "bind", "Source": "/a", "Target": "/a", "ReadOnly": true},
            {"Type": "volume", "Source": "data_", "Target": "/b"},
        ]);
        let options = json!([
            {"target": "/b", "nameSuffix": "2", "subpath": "x"},
            {"target": "/a", "createSource": true, "propagation": "rslave", "relabel": "private"},
        ]);
        let mut host = from_value(json!({"Mounts": mounts})).unwrap();
        apply(&mut host, from_value(options).unwrap());
        let volume =
            json!({"Type": "volume", "Source": "data_2", "Target": "/b", "VolumeOptions": {"Subpath": "x"}});
        assert_eq!(to_value(host).unwrap(), json!({"Binds": ["/a:/a:ro,rslave,Z"], "Mounts": [volume]}));
    }
}
