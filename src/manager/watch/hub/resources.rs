//! The stored resources that can be watched. A new kind needs one row in [`WATCHED`].

use std::collections::BTreeMap;

use quorate_model::JobId;
use quorate_state::{
    Resource as _, Stored,
    pb::{Deployment, NetworkRecord, ServiceRecord, VolumeRecord},
};
use quorate_wire::api::{self as pb, ObjectKind, change};

/// A namespace and labels.
type Scope<'a> = (&'a str, &'a BTreeMap<String, String>);

/// How watches treat one kind of resource. They receive it only if they list it, since a client may not know it.
pub(super) struct Watched {
    /// Its [`quorate_state::Resource::KIND`].
    pub(super) stored: u32,
    pub(super) kind: ObjectKind,
    /// The job whose name and labels filters match, and whose summary may change with the resource. The key of a
    /// job's resource starts with `NAMESPACE/JOB/`.
    pub(super) job: fn(&Stored) -> Option<JobId>,
    /// What filters match if it belongs to no job.
    pub(super) scope: fn(&Stored) -> Option<Scope<'_>>,
    /// The resource as clients see it.
    pub(super) object: fn(&Stored) -> Option<change::Object>,
}

pub(super) const WATCHED: &[Watched] = &[
    Watched {
        stored: Deployment::KIND,
        kind: ObjectKind::Deployment,
        job: |stored| stored.downcast::<Deployment>().map(|deployment| JobId(deployment.job_id)),
        object: |stored| pb::deployment(stored).map(change::Object::Deployment),
        scope: |_| None,
    },
    Watched {
        stored: NetworkRecord::KIND,
        kind: ObjectKind::Network,
        job: |_| None,
        scope: |stored| stored.downcast::<NetworkRecord>().map(|one| (one.namespace.as_str(), &one.labels)),
        object: |stored| stored.downcast().map(pb::network).map(change::Object::Network),
    },
    Watched {
        stored: ServiceRecord::KIND,
        kind: ObjectKind::Service,
        job: |stored| stored.downcast::<ServiceRecord>().map(|service| JobId(service.job)),
        scope: |_| None,
        object: |stored| stored.downcast().map(pb::bare_service).map(change::Object::Service),
    },
    Watched {
        stored: VolumeRecord::KIND,
        kind: ObjectKind::Volume,
        job: |_| None,
        scope: |stored| {
            stored.downcast().map(VolumeRecord::spec).map(|one| (one.namespace.as_str(), &one.labels))
        },
        object: |stored| stored.downcast().map(pb::volume).map(change::Object::Volume),
    },
];

impl Watched {
    pub(super) fn of(stored: &Stored) -> Option<&'static Self> {
        WATCHED.iter().find(|watched| watched.stored == stored.kind())
    }
}
