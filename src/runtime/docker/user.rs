//! Finds the user that a container is going to run as.

use std::io::Read as _;

use bollard::Docker;
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, DownloadFromContainerOptionsBuilder, RemoveContainerOptionsBuilder,
};
use futures::StreamExt as _;

use super::DockerRuntime;
use super::access::Local;
use super::fault::is_status;
use super::volumes::fault;
use crate::fault::Fault;
use crate::work::Work;

const MAX_TABLE_BYTES: usize = 1 << 20;

impl DockerRuntime {
    /// The IDs of the container's user and group, which its image may set. `None` for root, and for a name that the image lacks.
    pub async fn unprivileged_user(&self, work: &Work) -> Result<Option<(u32, u32)>, Fault> {
        let engine = self.engine().await?;
        let reference = work.spec.pinned_image();
        let found =
            self.find_image(&engine, &work.unit.namespace, (&reference, work.spec.platform())).await?;
        let (_, Local::Usable(image)) = found else {
            return Err(Fault::transient(format!("the node lacks the image {reference}")));
        };
        let given = work.spec.user.clone().filter(|user| !user.is_empty());
        let user = given.or_else(|| image.config.as_ref()?.user.clone()).unwrap_or_default();
        if matches!(user.split(':').next(), Some("" | "0" | "root")) {
            return Ok(None);
        }
        if let Some(ids) = resolve(&user, "", "").filter(|_| user.contains(':')) {
            return Ok(Some(ids));
        }
        // The engine shows an image's files only through a container. This one never starts.
        let name =
            format!("quorate-user-{}-{}-{}", work.unit.owner.cluster, work.unit.task, work.unit.container);
        let remove =
            || engine.remove_container(&name, Some(RemoveContainerOptionsBuilder::new().v(true).build()));
        let _left_by_a_crash = remove().await;
        let body = ContainerCreateBody {
            image: image.id,
            entrypoint: Some(vec!["none".to_owned()]),
            host_config: Some(HostConfig { network_mode: Some("none".to_owned()), ..HostConfig::default() }),
            ..ContainerCreateBody::default()
        };
        let options = CreateContainerOptionsBuilder::new().name(&name).build();
        engine.create_container(Some(options), body).await.map_err(|error| fault(&error))?;
        let users = read(&engine, &name, "/etc/passwd").await;
        let groups = read(&engine, &name, "/etc/group").await;
        remove().await.map_err(|error| fault(&error))?;
        Ok(resolve(&user, &users?, &groups?).filter(|(uid, _)| *uid != 0))
    }
}

/// The start of a text file of the container. Empty if it has none.
async fn read(engine: &Docker, container: &str, path: &str) -> Result<String, Fault> {
    let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
    let mut chunks = Box::pin(engine.download_from_container(container, Some(options)));
    let mut archive = Vec::new();
    while archive.len() < MAX_TABLE_BYTES
        && let Some(chunk) = chunks.next().await
    {
        match chunk {
            Ok(chunk) => archive.extend_from_slice(&chunk),
            Err(error) if is_status(&error, 404) => break,
            Err(error) => return Err(fault(&error)),
        }
    }
    let mut archive = tar::Archive::new(archive.as_slice());
    let mut content = Vec::new();
    if let Some(Ok(mut file)) = archive.entries().ok().and_then(|mut entries| entries.next()) {
        let _cut_short = file.read_to_end(&mut content);
    }
    Ok(String::from_utf8_lossy(&content).into_owned())
}

/// Reads `USER[:GROUP]` as the engine does, with the texts of `/etc/passwd` and `/etc/group`.
fn resolve(text: &str, users: &str, groups: &str) -> Option<(u32, u32)> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let number = |table: &str, key: &str, column: usize| -> Option<u32> {
        let has_key = |line: &&str| [0, 2].iter().any(|at| line.split(':').nth(*at) == Some(key));
        table.lines().find(has_key)?.split(':').nth(column)?.parse().ok()
    };
    let uid = user.parse().ok().or_else(|| number(users, user, 2))?;
    if group.is_empty() {
        return Some((uid, number(users, user, 3).unwrap_or(0)));
    }
    Some((uid, group.parse().ok().or_else(|| number(groups, group, 2))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_a_name_or_a_number() {
        for (text, ids) in [
            ("node", Some((1000, 1001))),
            ("1000", Some((1000, 1001))),
            ("7", Some((7, 0))),
            ("7:8", Some((7, 8))),
            ("node:staff", Some((1000, 50))),
            ("nobody", None),
            ("node:wheel", None),
        ] {
            assert_eq!(resolve(text, "root:x:0:0::/:\nnode:x:1000:1001::/:", "staff:x:50:"), ids, "{text}");
        }
    }
}
