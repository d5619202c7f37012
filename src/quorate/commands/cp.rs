//! `cp`

use std::path::PathBuf;

use clap::Args;
use quorate_wire::api::{FileLocation, UploadStart};
use quorate_wire::common::FileOwner;

use super::volume::qualify;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::transfer::{self, Sink, Source, TransferArgs};

const EXAMPLES: &str = "\
An existing directory receives the source under its own name. End the source with /. to copy only its content.
Owners, modes, times, links, holes and extended attributes are kept. Start a local path that has a colon with ./

Examples:
  # Copy a directory out of a task
  quorate cp 'web[0]:/var/log/app' .
  # Copy the content of a directory into a volume, for user 33
  quorate cp site/. volume:www:/ --chown 33:33
  # Copy from a volume to a task
  quorate cp volume:dumps:/shop.sql t42:/tmp";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CopyArgs {
    /// A local path, TASK:PATH, volume:NAME:PATH, or - for a tar archive on standard input
    #[arg(value_parser = endpoint)]
    source: Endpoint,
    /// The same forms; - writes a tar archive to standard output
    #[arg(value_parser = endpoint)]
    destination: Endpoint,
    /// Container of the task [default: the main one]
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Give the copies this numeric owner
    #[arg(long, value_name = "UID:GID", value_parser = owner)]
    chown: Option<FileOwner>,
    #[command(flatten)]
    transfer: TransferArgs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Endpoint {
    Stream,
    Local(PathBuf),
    Cluster(Remote),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Remote {
    is_volume: bool,
    name: String,
    path: String,
}

fn endpoint(text: &str) -> Result<Endpoint, String> {
    let is_local = text.starts_with(['/', '.']) || !text.contains(':');
    match text {
        "" => return Err("the path is empty".to_owned()),
        "-" => return Ok(Endpoint::Stream),
        _ if is_local => return Ok(Endpoint::Local(text.into())),
        _ => {}
    }
    let in_volume = text.strip_prefix("volume:");
    let parts = in_volume.unwrap_or(text).split_once(':').filter(|(name, _)| !name.is_empty());
    let (name, path) = parts.ok_or("expected TASK:PATH or volume:NAME:PATH, such as volume:data:/")?;
    Ok(Endpoint::Cluster(Remote {
        is_volume: in_volume.is_some(),
        name: name.to_owned(),
        path: path.to_owned(),
    }))
}

fn owner(text: &str) -> Result<FileOwner, String> {
    let (user, group) = text.split_once(':').unwrap_or((text, text));
    let id = |text: &str| text.parse::<u32>().ok().filter(|id| *id != u32::MAX);
    let (uid, gid) = id(user).zip(id(group)).ok_or("expected numeric IDs, such as 1000:1000")?;
    Ok(FileOwner { uid, gid })
}

impl CopyArgs {
    fn check(&self) -> Result<(), &'static str> {
        let remotes = [&self.source, &self.destination].into_iter().filter_map(|end| match end {
            Endpoint::Cluster(remote) => Some(remote),
            Endpoint::Stream | Endpoint::Local(_) => None,
        });
        let remotes: Vec<&Remote> = remotes.collect();
        if remotes.is_empty() {
            return Err("both paths are local: write one as TASK:PATH or volume:NAME:PATH");
        }
        if self.container.is_some() && remotes.iter().all(|remote| remote.is_volume) {
            return Err("--container applies only to a task: remove it");
        }
        if self.chown.is_some() && self.destination == Endpoint::Stream {
            return Err("--chown does not apply to an archive on standard output: remove it");
        }
        if matches!(remotes.as_slice(), [source, destination] if source.contains(destination)) {
            return Err("the destination is inside the source: copy to another directory");
        }
        Ok(())
    }

    fn location(&self, context: &Context, remote: &Remote) -> Result<FileLocation, Failure> {
        let base = FileLocation { path: remote.path.clone(), ..FileLocation::default() };
        if remote.is_volume {
            let (namespace, volume) = qualify(context, &remote.name);
            return Ok(FileLocation { namespace, volume, ..base });
        }
        let container = self.container.clone().unwrap_or_default();
        Ok(FileLocation { task: context.task(&remote.name)?, container, ..base })
    }
}

impl Remote {
    fn contains(&self, other: &Self) -> bool {
        let absolute = |remote: &Self| PathBuf::from("/").join(&remote.path);
        self.is_volume == other.is_volume
            && self.name == other.name
            && absolute(other).starts_with(absolute(self))
    }
}

pub(super) async fn run(context: &Context, args: CopyArgs) -> Result<(), Failure> {
    args.check().map_err(|why| Failure::new(exit::USAGE, why))?;
    let source = match &args.source {
        Endpoint::Stream => Source::archive(None).await?,
        Endpoint::Local(path) => Source::files(path).await?,
        Endpoint::Cluster(remote) => {
            Source::cluster(context.client.download_files(args.location(context, remote)?).await?).await?
        }
    };
    let sink = match &args.destination {
        Endpoint::Stream => Sink::archive(None)?,
        Endpoint::Local(path) => Sink::files(path, args.chown)?,
        Endpoint::Cluster(remote) => {
            let destination = Some(args.location(context, remote)?);
            let start = UploadStart { destination, owner: args.chown, ..UploadStart::default() };
            Sink::Cluster(Box::new(context.client.upload_files(start).await?))
        }
    };
    let summary = transfer::run(context, &args.transfer, source, sink).await?;
    if args.destination == Endpoint::Stream || context.names_only() {
        return Ok(());
    }
    context.written(&summary, "", || format!("copied {}", transfer::describe(&summary)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(is_volume: bool, name: &str, path: &str) -> Remote {
        Remote { is_volume, name: name.to_owned(), path: path.to_owned() }
    }

    #[test]
    fn a_colon_names_a_task_or_a_volume_unless_the_path_starts_like_a_local_one() {
        for local in ["a/b", "./a:b", "../a:b", "/a:b", "volume"] {
            assert_eq!(endpoint(local), Ok(Endpoint::Local(local.into())));
        }
        for (text, expected) in [
            ("t42:/a:b", remote(false, "t42", "/a:b")),
            ("shop/volume[0]:", remote(false, "shop/volume[0]", "")),
            ("volume:shop/db.data.0:a/.", remote(true, "shop/db.data.0", "a/.")),
        ] {
            assert_eq!(endpoint(text), Ok(Endpoint::Cluster(expected)));
        }
        assert!(["", ":/a", "volume:data/a", "volume::/a"].iter().all(|text| endpoint(text).is_err()));
    }

    #[test]
    fn a_directory_contains_only_the_paths_below_it() {
        let source = remote(true, "data", "a/.");
        assert!(source.contains(&remote(true, "data", "/a/b")));
        assert!(!source.contains(&remote(true, "data", "/ab")));
        assert!(!source.contains(&remote(true, "other", "/a/b")));
    }
}
