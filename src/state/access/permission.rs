//! Permissions, and sets of them by namespace.

use std::{collections::BTreeMap, fmt};

use quorate_proto::api::PolicyRule;

/// The prefix of the resources that amount to root on a node.
const HOST: &str = "host-";

macro_rules! permissions {
    ($($name:ident: $verb:literal $resource:literal $namespaced:literal,)+) => {
        /// A verb on a resource.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Permission {
            $(#[doc = concat!("`", $verb, " ", $resource, "`")] $name,)+
        }

        impl Permission {
            /// Every permission, grouped by resource.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// The verb, as written in policies.
            #[must_use]
            pub const fn verb(self) -> &'static str {
                match self { $(Self::$name => $verb),+ }
            }

            /// The resource, as written in policies.
            #[must_use]
            pub const fn resource(self) -> &'static str {
                match self { $(Self::$name => $resource),+ }
            }

            /// Whether it can be granted for single namespaces.
            #[must_use]
            pub const fn is_namespaced(self) -> bool {
                match self { $(Self::$name => $namespaced),+ }
            }
        }
    };
}

// Verb, resource, and whether it is namespaced.
permissions! {
    ReadJob: "read" "job" true,
    WriteJob: "write" "job" true,
    DeleteJob: "delete" "job" true,
    ReadTask: "read" "task" true,
    WriteTask: "write" "task" true,
    ExecTask: "exec" "task" true,
    ForwardTask: "forward" "task" true,
    ReadLog: "read" "log" true,
    ReadDeployment: "read" "deployment" true,
    WriteDeployment: "write" "deployment" true,
    ReadSecret: "read" "secret" true,
    WriteSecret: "write" "secret" true,
    DeleteSecret: "delete" "secret" true,
    UseSecret: "use" "secret" true,
    ReadConfig: "read" "config" true,
    WriteConfig: "write" "config" true,
    DeleteConfig: "delete" "config" true,
    UseConfig: "use" "config" true,
    ReadNetwork: "read" "network" true,
    WriteNetwork: "write" "network" true,
    DeleteNetwork: "delete" "network" true,
    ReadVolume: "read" "volume" true,
    WriteVolume: "write" "volume" true,
    DeleteVolume: "delete" "volume" true,
    UseVolume: "use" "volume" true,
    ExportVolume: "export" "volume" true,
    ImportVolume: "import" "volume" true,
    ReadSource: "read" "source" true,
    WriteSource: "write" "source" true,
    DeleteSource: "delete" "source" true,
    UseHostProcess: "use" "host-process" true,
    UseHostMount: "use" "host-mount" true,
    UseHostDriver: "use" "host-driver" true,
    UseHostPrivileged: "use" "host-privileged" true,
    UseHostCapability: "use" "host-capability" true,
    UseHostDevice: "use" "host-device" true,
    UseHostNamespace: "use" "host-namespace" true,
    UseHostPort: "use" "host-port" true,
    UseHostBuild: "use" "host-build" true,
    ReadNode: "read" "node" false,
    WriteNode: "write" "node" false,
    DeleteNode: "delete" "node" false,
    ReadCluster: "read" "cluster" false,
    WriteCluster: "write" "cluster" false,
    ReadDebug: "read" "debug" false,
    WriteDebug: "write" "debug" false,
    ReadAudit: "read" "audit" false,
    ReadToken: "read" "token" false,
    WriteToken: "write" "token" false,
    DeleteToken: "delete" "token" false,
    ReadPolicy: "read" "policy" false,
    WritePolicy: "write" "policy" false,
    DeletePolicy: "delete" "policy" false,
    ReadSnapshot: "read" "snapshot" false,
}

impl Permission {
    const fn bit(self) -> u64 {
        1 << self as u32
    }

    /// Whether it amounts to root on a node.
    #[must_use]
    pub fn is_root_equivalent(self) -> bool {
        self.resource().starts_with(HOST)
    }

    pub(super) fn has_verb(self, pattern: &str) -> bool {
        pattern == "*" || pattern == self.verb()
    }

    pub(super) fn has_resource(self, pattern: &str) -> bool {
        match pattern {
            "*" => !self.is_root_equivalent(),
            "host-*" => self.is_root_equivalent(),
            name => name == self.resource(),
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb(), self.resource())
    }
}

fn bits(wanted: impl Fn(Permission) -> bool) -> u64 {
    Permission::ALL.iter().filter(|one| wanted(**one)).fold(0, |bits, one| bits | one.bit())
}

fn members(bits: u64) -> impl Iterator<Item = Permission> {
    Permission::ALL.iter().copied().filter(move |one| bits & one.bit() != 0)
}

/// What a caller may do. The default allows nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grants {
    everywhere: u64,
    namespaces: BTreeMap<String, u64>,
}

impl Grants {
    /// Allows everything.
    pub const ADMIN: Self =
        Self { everywhere: (1 << Permission::ALL.len()) - 1, namespaces: BTreeMap::new() };

    /// What the rules allow. Unknown words allow nothing.
    #[must_use]
    pub fn of(rules: &[PolicyRule]) -> Self {
        let mut grants = Self::default();
        for rule in rules {
            let mut allowed = bits(|one| {
                rule.verbs.iter().any(|verb| one.has_verb(verb))
                    && rule.resources.iter().any(|resource| one.has_resource(resource))
            });
            // A task on the node's network can bind any port.
            if allowed & Permission::UseHostNamespace.bit() != 0 {
                allowed |= Permission::UseHostPort.bit();
            }
            // A command reaches the task's ports too. Policies from before `forward` thus still cover the built-in ones.
            if allowed & Permission::ExecTask.bit() != 0 {
                allowed |= Permission::ForwardTask.bit();
            }
            // The same goes for policies from before `source`, which says where jobs come from.
            if allowed & Permission::ReadJob.bit() != 0 {
                allowed |= Permission::ReadSource.bit();
            }
            if is_cluster_wide(rule) {
                grants.everywhere |= allowed;
            } else {
                rule.namespaces.iter().for_each(|namespace| grants.allow_in(namespace, allowed));
            }
        }
        grants
    }

    /// The same with more permissions in every namespace.
    pub(crate) fn with(mut self, added: &[Permission]) -> Self {
        self.everywhere |= bits(|one| added.contains(&one));
        self
    }

    /// The same without these permissions in any namespace.
    pub(crate) fn without(mut self, removed: &[Permission]) -> Self {
        let kept = bits(|one| !removed.contains(&one));
        self.everywhere &= kept;
        self.namespaces.values_mut().for_each(|allowed| *allowed &= kept);
        self
    }

    fn allow_in(&mut self, namespace: &str, allowed: u64) {
        *self.namespaces.entry(namespace.to_owned()).or_default() |=
            allowed & bits(Permission::is_namespaced);
    }

    /// Adds `other`. If it is confined to a namespace, it keeps no cluster-wide permission except reading the status of
    /// nodes and the cluster.
    pub(super) fn add(&mut self, other: &Self, confined_to: Option<&str>) {
        if let Some(namespace) = confined_to {
            self.everywhere |=
                other.everywhere & (Permission::ReadNode.bit() | Permission::ReadCluster.bit());
            self.allow_in(namespace, other.within(confined_to));
        } else {
            self.everywhere |= other.everywhere;
            self.keep_admin();
            other.namespaces.iter().for_each(|(namespace, allowed)| self.allow_in(namespace, *allowed));
        }
    }

    /// Policies that spell out every permission of 0.2.0 made an admin there, and still must.
    fn keep_admin(&mut self) {
        let added_since = Permission::ExportVolume.bit()
            | Permission::ImportVolume.bit()
            | Permission::WriteSource.bit()
            | Permission::DeleteSource.bit()
            | Permission::UseHostBuild.bit();
        if self.everywhere | added_since == Self::ADMIN.everywhere {
            self.everywhere = Self::ADMIN.everywhere;
        }
    }

    fn within(&self, namespace: Option<&str>) -> u64 {
        self.everywhere | namespace.and_then(|namespace| self.namespaces.get(namespace)).unwrap_or(&0)
    }

    /// Whether the permission holds in a namespace, or in all of them for `None`.
    #[must_use]
    pub fn allows(&self, permission: Permission, namespace: Option<&str>) -> bool {
        self.within(namespace) & permission.bit() != 0
    }

    /// Whether everything is allowed.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.everywhere == Self::ADMIN.everywhere
    }

    fn scopes(&self) -> impl Iterator<Item = (Option<&str>, u64)> {
        let namespaces =
            self.namespaces.iter().map(|(name, bits)| (Some(name.as_str()), bits & !self.everywhere));
        std::iter::once((None, self.everywhere)).chain(namespaces)
    }

    /// Every permission with its namespace.
    pub fn iter(&self) -> impl Iterator<Item = (Permission, Option<&str>)> {
        self.scopes().flat_map(|(namespace, bits)| members(bits).map(move |one| (one, namespace)))
    }

    /// Equivalent rules without wildcards.
    #[must_use]
    pub fn rules(&self) -> Vec<PolicyRule> {
        let mut rules: Vec<PolicyRule> = Vec::new();
        for (namespace, bits) in self.scopes() {
            let namespaces: Vec<String> = namespace.map(str::to_owned).into_iter().collect();
            let mut verbs: BTreeMap<&str, Vec<String>> = BTreeMap::new();
            members(bits)
                .for_each(|one| verbs.entry(one.resource()).or_default().push(one.verb().to_owned()));
            let mut resources: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
            for (resource, verbs) in verbs {
                resources.entry(verbs).or_default().push(resource.to_owned());
            }
            let rule = |(verbs, resources)| PolicyRule { verbs, resources, namespaces: namespaces.clone() };
            rules.extend(resources.into_iter().map(rule));
        }
        rules
    }
}

pub(super) fn is_cluster_wide(rule: &PolicyRule) -> bool {
    rule.namespaces.is_empty() || rule.namespaces.iter().any(|namespace| namespace == "*")
}
