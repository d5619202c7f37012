//! The stored resources that can be watched. A new kind needs one row in [`WATCHED`].

use quorate_model::JobId;
use quorate_state::{Resource as _, Stored, pb::Deployment};
use quorate_wire::api::{self as pb, ObjectKind, change};

/// How watches treat one kind of resource. They receive it only if they list it, since older clients cannot decode it.
pub(super) struct Watched {
    /// Its [`quorate_state::Resource::KIND`].
    pub(super) stored: u32,
    pub(super) kind: ObjectKind,
    /// The job whose name and labels filters match, and whose summary may change with the resource. The key of a
    /// job's resource starts with `NAMESPACE/JOB/`.
    pub(super) job: fn(&Stored) -> Option<JobId>,
    /// The resource as clients see it.
    pub(super) object: fn(&Stored) -> Option<change::Object>,
}

pub(super) const WATCHED: &[Watched] = &[Watched {
    stored: Deployment::KIND,
    kind: ObjectKind::Deployment,
    job: |stored| stored.downcast::<Deployment>().map(|deployment| JobId(deployment.job_id)),
    object: |stored| pb::deployment(stored).map(change::Object::Deployment),
}];

impl Watched {
    pub(super) fn of(stored: &Stored) -> Option<&'static Self> {
        WATCHED.iter().find(|watched| watched.stored == stored.kind())
    }
}
