//! Tasks of several containers: their roles, start order and statuses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use quorate_proto::common::ContainerStatus;

use crate::options::format;
use crate::task::{MAX_DETAIL, cut};
use crate::{ContainerSpec, InvalidList, JobSpec, Name};

/// The maximum number of containers in a task.
pub const MAX_CONTAINERS: usize = 16;
/// A poststop container delays the task's replacement, so it always has a time limit.
const POSTSTOP_TIMEOUT: Duration = Duration::from_secs(300);

/// The containers of a task by name.
pub type Containers = BTreeMap<Name, Box<ContainerSpec>>;

/// When a container runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// To completion, before the main container.
    Prestart,
    /// From before the main container starts until the task ends.
    Sidecar,
    /// The container whose result is the task's.
    Main,
    /// Once, after the main container has ended.
    Poststop,
}

impl ContainerSpec {
    /// The role that its `hook` gives it.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.options.hook.as_str() {
            "prestart" => Role::Prestart,
            "sidecar" => Role::Sidecar,
            "poststop" => Role::Poststop,
            _ => Role::Main,
        }
    }

    /// How long one run may take, if that is limited.
    #[must_use]
    pub fn time_limit(&self) -> Option<Duration> {
        format::duration(&self.options.hook_timeout)
            .or((self.role() == Role::Poststop).then_some(POSTSTOP_TIMEOUT))
    }
}

impl JobSpec {
    /// The container without a hook. A valid spec has exactly one.
    #[must_use]
    pub fn main_container(&self) -> Option<&ContainerSpec> {
        main(&self.containers).map(|(_, spec)| spec)
    }
}

/// The container without a hook, and its name.
#[must_use]
pub fn main(containers: &Containers) -> Option<(&Name, &ContainerSpec)> {
    containers.iter().map(|(name, spec)| (name, &**spec)).find(|(_, spec)| spec.options.hook.is_empty())
}

/// Finds a container by name, or the main one if `name` is empty.
///
/// # Errors
/// A message that lists the containers.
pub fn select<'a>(containers: &'a Containers, name: &str) -> Result<&'a Name, String> {
    let found = match name {
        "" => main(containers).map(|(name, _)| name),
        _ => containers.keys().find(|known| known.as_str() == name),
    };
    found.ok_or_else(|| {
        let names: Vec<&str> = containers.keys().map(Name::as_str).collect();
        format!("there is no container {:?}: use one of {}", cut(name, MAX_DETAIL), names.join(", "))
    })
}

/// The containers in the order in which they start.
#[must_use]
pub fn start_order(containers: &Containers) -> Vec<(&Name, &ContainerSpec)> {
    let mut all: Vec<_> = containers.iter().map(|(name, spec)| (name, &**spec)).collect();
    // Prestart and sidecar containers form one phase. The sort is stable, so names break ties.
    all.sort_by_key(|(_, spec)| (spec.role().max(Role::Sidecar), spec.options.order, spec.role()));
    all
}

pub(crate) fn check(containers: &Containers, out: &mut InvalidList) {
    let count = containers.len();
    if count == 0 {
        return out.push("containers", "a job needs a container: set image or containers");
    }
    if count > MAX_CONTAINERS {
        return out.push("containers", format!("too many containers: {count}, at most {MAX_CONTAINERS}"));
    }
    let Some((main_name, main)) = main(containers) else {
        return out.push("containers", "every container has a hook: remove it from the main one");
    };
    let mains = containers.values().filter(|spec| spec.options.hook.is_empty()).count();
    if mains > 1 {
        let advice = "set hook to prestart, sidecar or poststop on all but the main one";
        return out.push("containers", format!("{mains} containers have no hook: {advice}"));
    }
    for (name, spec) in containers {
        let mut refuse = |wrong: bool, field: &str, reason: &str| {
            if wrong {
                out.push(format!("containers.{name}.{field}"), reason);
            }
        };
        let options = &spec.options;
        let runs_once = matches!(spec.role(), Role::Prestart | Role::Poststop);
        let timed = !options.hook_timeout.is_empty();
        refuse(
            timed && !runs_once,
            "hookTimeout",
            "applies only to prestart and poststop containers: remove it",
        );
        if name == main_name {
            refuse(options.order > 0, "order", "applies only to containers with a hook: remove it");
            continue;
        }
        refuse(spec.time_limit() == Some(Duration::ZERO), "hookTimeout", "must be greater than zero");
        let same = format!("must be {}, like the main container's", main.runtime.as_str());
        refuse(spec.runtime != main.runtime, "runtime", &same);
        let probed = spec.probes().next().is_some();
        refuse(
            runs_once && probed,
            "health",
            "prestart and poststop containers have no probes: use hookTimeout",
        );
        let shared = format!("is shared by the task's containers: set it on {main_name}");
        refuse(!options.hostname.is_empty(), "hostname", &shared);
        refuse(options.dns.is_some(), "dns", &shared);
        refuse(!options.extra_hosts.is_empty(), "extraHosts", &shared);
    }
}

/// The statuses of a task's containers. Empty, and the size of a pointer, if the task has only one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerStatuses(Option<Arc<Vec<ContainerStatus>>>);

impl From<Vec<ContainerStatus>> for ContainerStatuses {
    /// Truncates the list and its strings to their limits.
    fn from(mut all: Vec<ContainerStatus>) -> Self {
        all.truncate(MAX_CONTAINERS);
        for one in &mut all {
            for text in [&mut one.name, &mut one.hook, &mut one.state, &mut one.reason] {
                text.truncate(cut(text, MAX_DETAIL).len());
            }
        }
        Self((!all.is_empty()).then(|| Arc::new(all)))
    }
}

impl std::ops::Deref for ContainerStatuses {
    type Target = [ContainerStatus];

    fn deref(&self) -> &Self::Target {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn containers(all: &[(&str, &str, u32)]) -> Containers {
        let one = |(name, hook, order): &(&str, &str, u32)| {
            let mut spec = Box::<ContainerSpec>::default();
            spec.options.hook = (*hook).to_owned();
            spec.options.order = *order;
            (name.parse().unwrap(), spec)
        };
        all.iter().map(one).collect()
    }

    #[test]
    fn containers_start_by_order_then_role_then_name() {
        let all = containers(&[
            ("a", "poststop", 0),
            ("b", "", 0),
            ("c", "prestart", 1),
            ("d", "sidecar", 0),
            ("e", "prestart", 0),
            ("f", "prestart", 0),
        ]);
        assert_eq!(start_order(&all).iter().map(|(name, _)| name.as_str()).collect::<String>(), "efdcba");
        assert_eq!(select(&all, "").unwrap().as_str(), "b");
        assert!(select(&all, "x").unwrap_err().ends_with("use one of a, b, c, d, e, f"));
    }

    #[test]
    fn each_misplaced_field_is_named() {
        let paths = |all: &Containers| {
            let mut out = InvalidList::default();
            check(all, &mut out);
            out.0.into_iter().map(|invalid| invalid.path).collect::<Vec<_>>()
        };
        assert_eq!(paths(&containers(&[("a", "sidecar", 0)])), ["containers"]);
        let mut all = containers(&[("a", "", 1), ("b", "sidecar", 0)]);
        let sidecar = all.get_mut("b").unwrap();
        sidecar.runtime = crate::RuntimeKind::Process;
        sidecar.options.hostname = "b".into();
        sidecar.options.hook_timeout = "1s".into();
        let expected = ["a.order", "b.hookTimeout", "b.runtime", "b.hostname"];
        assert_eq!(paths(&all), expected.map(|path| format!("containers.{path}")));
    }
}
