//! Follows a path of keys through the grammar.

use super::{COMPOSE_MOUNT, COMPOSE_PORT, CONTAINER, MOUNT, Mapping, PORT, Type, VOLUME};

impl Mapping {
    /// Whether every key of `path` is a field, an extension or a name that the user chooses. An item of a list is `""`.
    pub(crate) fn has_path(&self, path: &[&str]) -> bool {
        let [name, rest @ ..] = path else { return true };
        let Some(key) = self.key(name) else { return name.starts_with("x-") };
        match (&key.ty, rest) {
            (Type::Group(group) | Type::Restart(group), _) => group.has_path(rest),
            (Type::Records(item), ["", fields @ ..]) => item.has_path(fields),
            (Type::Containers, [_, fields @ ..]) => CONTAINER.has_path(fields),
            (Type::Volumes, [_, fields @ ..]) => VOLUME.has_path(fields) || COMPOSE_MOUNT.has_path(fields),
            (Type::Mounts, [_, fields @ ..]) => MOUNT.has_path(fields) || COMPOSE_MOUNT.has_path(fields),
            (Type::Ports, [_, fields @ ..]) => PORT.has_path(fields) || COMPOSE_PORT.has_path(fields),
            _ => true,
        }
    }
}
