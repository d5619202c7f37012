//! `compose build`

use std::time::Duration;

use clap::Args;
use quorate_model::quantity::parse_memory;
use quorate_wire::api::Node;

use super::{Builder, Source, nodes, publish};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::cli::wait::display::succeeded;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::no_meaning;
use crate::commands::job::warn;

const EXAMPLES: &str = "\
Builds and tags the images on this machine, and deploys nothing. up builds again, from the cache and with the file's
settings; up --no-build deploys exactly these images.

Examples:
  # Build one service from scratch
  quorate compose build --no-cache web
  # Build with an argument, and push the images to their registries
  quorate compose build --build-arg VERSION=1.4 --push";

/// How long the cluster has to name its architectures. A build must also work without one.
const CLUSTER_PATIENCE: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BuildArgs {
    /// Build only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(in crate::commands::compose) change: ChangeArgs,
    /// Also build their dependencies
    #[arg(long)]
    with_dependencies: bool,
    /// Set a build argument, from the environment if it has no value; repeatable
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Pull newer base images
    #[arg(long)]
    pull: bool,
    /// Push the images that name a repository
    #[arg(long)]
    push: bool,
    /// The buildx builder to use
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// SSH agent or keys for the build; repeatable
    #[arg(long, value_name = "ID[=PATH]")]
    ssh: Vec<String>,
    /// Memory limit of the classic builder
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Add a provenance attestation
    #[arg(long, value_name = "SETTING")]
    provenance: Option<String>,
    /// Add an SBOM attestation
    #[arg(long, value_name = "SETTING")]
    sbom: Option<String>,
    #[arg(long, help = no_meaning::UNSUPPORTED_HELP)]
    check: bool,
    #[arg(long, help = no_meaning::HELP)]
    print: bool,
    #[arg(long, help = no_meaning::HELP)]
    parallel: bool,
    #[arg(long, help = no_meaning::HELP)]
    force_rm: bool,
}

impl BuildArgs {
    /// The flags for `docker build`, which override those of the file.
    fn flags(&self) -> Vec<String> {
        let lists = [
            ("build-arg", self.build_arg.as_slice()),
            ("builder", self.builder.as_slice()),
            ("ssh", self.ssh.as_slice()),
            ("memory", self.memory.as_slice()),
            ("provenance", self.provenance.as_slice()),
            ("sbom", self.sbom.as_slice()),
        ];
        let mut flags = Vec::new();
        for (flag, values) in lists {
            flags.extend(values.iter().map(|value| format!("--{flag}={value}")));
        }
        flags.extend(self.no_cache.then(|| "--no-cache".to_owned()));
        flags.extend(self.pull.then(|| "--pull".to_owned()));
        flags
    }
}

/// In Docker Compose, `-m` is the memory limit. A size must not be taken for the address of a manager.
pub(crate) fn check_short_flag(global: &Global) -> Result<(), Failure> {
    let is_size = |text: &String| parse_memory("-m", &text.to_ascii_uppercase()).is_ok();
    no_meaning::unsupported(
        global.managers.iter().any(is_size),
        "-m SIZE",
        "-m names a manager, so use --memory",
    )
}

pub(crate) async fn run(context: &Context, args: BuildArgs) -> Result<(), Failure> {
    no_meaning::unsupported(args.check, "--check", "run docker build --check")?;
    no_meaning::refuse(
        args.print,
        "--print",
        "images are built with docker build, so there is no bake file; use docker buildx bake --print",
    )?;
    no_meaning::ignore(&context.global, args.parallel, "--parallel", "builds run one at a time");
    no_meaning::ignore(&context.global, args.force_rm, "--force-rm", "a build never leaves containers");
    let project = publish::load_builds(context, &args.change, &args.services, args.with_dependencies)?;
    let builds = &project.builds;
    if builds.is_empty() {
        return Ok(());
    }
    if args.change.dry_run {
        builds.iter().for_each(|build| say(&format!("would build {} as {}", build.service, build.image)));
        return Ok(());
    }
    let nodes = reachable_nodes(context).await;
    let builder = Builder::new(context, Source::Build, args.flags()).await;
    for build in builds {
        Box::pin(builder.provide(build, &super::architectures(&project, build, &nodes))).await?;
        succeeded(context, &format!("built {} as {}", build.service, build.image));
        if args.push {
            for tag in publish::tags(context, build) {
                publish::push(context, tag).await?;
            }
        }
    }
    Ok(())
}

async fn reachable_nodes(context: &Context) -> Vec<Node> {
    let listed = tokio::time::timeout(CLUSTER_PATIENCE, nodes(context)).await;
    listed.ok().and_then(Result::ok).unwrap_or_else(|| {
        warn(&context.global, "the cluster does not respond, so the images get this machine's architecture");
        Vec::new()
    })
}
