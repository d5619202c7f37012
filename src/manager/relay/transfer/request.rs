//! Checks the form of a transfer's request. Pure logic.

use quorate_model::{
    Invalid, Name,
    volume::{MAX_ID, check_name},
};
use quorate_wire::{
    agent::TransferKind,
    api::{self as pb, namespace},
    common::FileOwner,
    status::ApiError,
};

use crate::request::{invalid, name};

/// The kernel's limit.
const MAX_PATH_BYTES: usize = 4096;
/// A Docker volume is a directory, whose name has this limit.
const MAX_DOCKER_NAME: usize = 255;

/// A well-formed request.
pub(super) struct Transfer {
    pub(super) kind: TransferKind,
    pub(super) subject: Subject,
    pub(super) node: Option<Name>,
    pub(super) path: String,
    pub(super) owner: Option<FileOwner>,
    pub(super) is_resumable: bool,
    pub(super) starts_over: bool,
}

/// What holds the files.
pub(super) enum Subject {
    Task { task: String, container: String },
    Volume { namespace: Name, name: String },
    DockerVolume(String),
}

impl Transfer {
    pub(super) fn download(request: &pb::DownloadFilesRequest) -> Result<Self, ApiError> {
        Self::at("source", request.source.clone().unwrap_or_default(), TransferKind::Download)
    }

    pub(super) fn upload(start: &pb::UploadStart) -> Result<Self, ApiError> {
        let kind = if start.whole_volume { TransferKind::Import } else { TransferKind::Upload };
        let transfer = Self::at("start.destination", start.destination.clone().unwrap_or_default(), kind)?;
        if matches!(transfer.subject, Subject::DockerVolume(_)) {
            return Err(wrong(
                "start.destination.docker_volume",
                "it can only be read: name a cluster volume",
            ));
        }
        let is_volume_root = matches!(transfer.subject, Subject::Volume { .. }) && transfer.path.is_empty();
        if start.whole_volume && (!is_volume_root || start.owner.is_some()) {
            return Err(wrong("start.whole_volume", "needs a volume, and neither a path nor an owner"));
        }
        // To the kernel, this ID means that the owner stays as it is.
        if start.owner.is_some_and(|owner| owner.uid == u32::MAX || owner.gid == u32::MAX) {
            return Err(wrong("start.owner", "IDs must be below 4294967295"));
        }
        if start.resumable && !start.whole_volume {
            return Err(wrong("start.resumable", "needs whole_volume"));
        }
        Ok(Self {
            owner: start.owner,
            is_resumable: start.resumable,
            starts_over: start.start_over,
            ..transfer
        })
    }

    fn at(field: &str, location: pb::FileLocation, kind: TransferKind) -> Result<Self, ApiError> {
        let pb::FileLocation { task, container, namespace: space, volume, docker_volume, node, path } =
            location;
        let within = |name: &str| format!("{field}.{name}");
        // The access rule relies on this: it checks only one of them.
        if [&task, &volume, &docker_volume].iter().filter(|name| !name.is_empty()).count() != 1 {
            return Err(wrong(field, "set exactly one of task, volume and docker_volume"));
        }
        if path.len() > MAX_PATH_BYTES || path.contains('\0') {
            return Err(wrong(&within("path"), &format!("at most {MAX_PATH_BYTES} bytes, and no NUL byte")));
        }
        if task.is_empty() && !container.is_empty() {
            return Err(wrong(&within("container"), "only a task has containers: remove it"));
        }
        if !task.is_empty() && !node.is_empty() {
            return Err(wrong(&within("node"), "a task has its own node: remove it"));
        }
        let node = if node.is_empty() { None } else { Some(name(&within("node"), &node)?) };
        let subject = if !task.is_empty() {
            Subject::Task { task, container }
        } else if !volume.is_empty() {
            check_name(&within("volume"), &volume, MAX_ID).map_err(invalid)?;
            Subject::Volume { namespace: namespace(&space)?, name: volume }
        } else {
            check_name(&within("docker_volume"), &docker_volume, MAX_DOCKER_NAME).map_err(invalid)?;
            Subject::DockerVolume(docker_volume)
        };
        Ok(Self { kind, subject, node, path, owner: None, is_resumable: false, starts_over: false })
    }
}

pub(super) fn wrong(path: &str, why: &str) -> ApiError {
    invalid(Invalid::new(path, why))
}
