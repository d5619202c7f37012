//! User and group lookup.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::unistd::{Gid, Group, Uid, User, geteuid, getgrouplist};

use crate::fault::Fault;

/// Resolves `user`, `uid`, `user:group` or `uid:gid` to numeric IDs.
///
/// # Errors
/// A permanent fault if the user or group is unknown, or the agent cannot switch to that user.
pub fn resolve(text: &str) -> Result<(u32, u32), Fault> {
    resolve_for(geteuid(), text)
}

/// [`resolve`] for an agent that runs as `me`.
fn resolve_for(me: Uid, text: &str) -> Result<(u32, u32), Fault> {
    let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
    let (uid, own_gid) = uid(user)?;
    let gid = match group {
        Some(group) => gid(group)?,
        None => own_gid,
    };
    if !me.is_root() && me.as_raw() != uid {
        return Err(Fault::permanent(format!(
            "the agent runs as user {me} and cannot become {text}: run it as root or remove user from the job"
        )));
    }
    Ok((uid, gid))
}

/// The supplementary groups for `text`. As in Docker, naming a group leaves them out.
pub(super) fn groups(text: &str) -> Vec<u32> {
    let lookup = || {
        let account = User::from_uid(Uid::from_raw(uid(text).ok()?.0)).ok()??;
        getgrouplist(&CString::new(account.name).ok()?, account.gid).ok()
    };
    let groups = if text.contains(':') { None } else { lookup() };
    groups.into_iter().flatten().map(Gid::as_raw).collect()
}

/// `USER`, `LOGNAME` and `HOME`. The home directory is the task's own, unless the job names a user who has one.
pub(super) fn environment(user: Option<(u32, u32)>, own: &Path) -> BTreeMap<String, String> {
    let uid = user.map_or_else(geteuid, |(uid, _)| Uid::from_raw(uid));
    let account = User::from_uid(uid).ok().flatten();
    let name = account.as_ref().map_or_else(|| uid.to_string(), |account| account.name.clone());
    let is_home =
        |dir: &&Path| dir.metadata().is_ok_and(|found| found.is_dir() && found.uid() == uid.as_raw());
    let home = user.and(account.as_ref()).map(|account| account.dir.as_path()).filter(is_home).unwrap_or(own);
    let variables = [("USER", name.clone()), ("LOGNAME", name), ("HOME", home.display().to_string())];
    variables.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Returns the UID and primary GID. A UID without an account is also used as the GID.
fn uid(user: &str) -> Result<(u32, u32), Fault> {
    if let Ok(number) = user.parse() {
        let known = User::from_uid(Uid::from_raw(number)).ok().flatten();
        return Ok((number, known.map_or(number, |user| user.gid.as_raw())));
    }
    match User::from_name(user) {
        Ok(Some(found)) => Ok((found.uid.as_raw(), found.gid.as_raw())),
        Ok(None) => Err(Fault::permanent(format!("no user {user:?} on this node"))),
        Err(errno) => Err(Fault::permanent(format!("cannot look up user {user:?}: {}", errno.desc()))),
    }
}

fn gid(group: &str) -> Result<u32, Fault> {
    if let Ok(number) = group.parse() {
        return Ok(number);
    }
    match Group::from_name(group) {
        Ok(Some(found)) => Ok(found.gid.as_raw()),
        Ok(None) => Err(Fault::permanent(format!("no group {group:?} on this node"))),
        Err(errno) => Err(Fault::permanent(format!("cannot look up group {group:?}: {}", errno.desc()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::unistd::getegid;

    #[test]
    fn names_and_numbers_are_resolved() {
        let me = geteuid().as_raw();
        assert_eq!(resolve(&format!("{me}:{}", getegid())).unwrap().0, me);
        assert_eq!(resolve(&format!("{me}:7")).unwrap(), (me, 7));
    }

    #[test]
    fn only_root_can_switch_to_another_user() {
        let root = Uid::from_raw(0);
        assert_eq!(resolve_for(root, "root").unwrap(), (0, 0));
        assert_eq!(resolve_for(root, "4242").unwrap(), (4242, 4242));
        assert!(resolve_for(Uid::from_raw(4242), "0").unwrap_err().message.contains("run it as root"));
    }

    #[test]
    fn unknown_users_are_refused() {
        assert_eq!(resolve("no-such-user").unwrap_err().message, "no user \"no-such-user\" on this node");
        let me = geteuid();
        let message = resolve(&format!("{me}:no-such-group")).unwrap_err().message;
        assert_eq!(message, "no group \"no-such-group\" on this node");
    }
}
