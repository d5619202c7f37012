//! `volume import`

use std::path::PathBuf;

use clap::Args;
use quorate_model::Name;
use quorate_model::stack::STACK_LABEL;
use quorate_wire::api::{self, FileLocation, TransferStarted, UploadStart};
use quorate_wire::status::{ApiError, Reason};

use super::{pairs, qualify, size_bytes};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::has_reason;
use crate::transfer::{self, Sink, Source, TransferArgs};

const EXAMPLES: &str = "\
Creates the volume if needed. An existing one must be empty and unused. The archive may be compressed with gzip or zstd.

Examples:
  # Restore an export on a node of your choice
  quorate volume import db.data.0 --file data.tar --size 10GiB --node n2
  # Copy what Docker Compose has left on a node, before the first quorate compose up
  quorate volume import --from-docker shop_pgdata";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ImportArgs {
    /// NAME or NAMESPACE/NAME [default: that of the Docker volume]
    #[arg(required_unless_present = "from_docker")]
    name: Option<String>,
    /// Read this archive [default: standard input]
    #[arg(short, long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Copy this volume of a node's Docker engine, and leave it as it is
    #[arg(long, value_name = "VOLUME", conflicts_with = "file")]
    from_docker: Option<String>,
    /// Node with the Docker volume [default: the only one that has it]
    #[arg(long, value_name = "NAME", requires = "from_docker")]
    from_node: Option<String>,
    /// Node for the data [default: that of the Docker volume, or any where it fits]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Size of a new volume, such as 10GiB [default: unlimited]
    #[arg(long)]
    size: Option<String>,
    /// Storage class of a new volume [default: local]
    #[arg(long)]
    class: Option<String>,
    /// Set a label on a new volume; repeatable
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    #[command(flatten)]
    transfer: TransferArgs,
}

pub(super) async fn run(context: &Context, args: ImportArgs) -> Result<(), Failure> {
    let given_name = args.name.as_deref().or(args.from_docker.as_deref()).unwrap_or_default();
    let (namespace, name) = qualify(context, given_name);
    let full = format!("{namespace}/{name}");
    let wanted = api::CreateVolumeRequest {
        namespace: namespace.clone(),
        name: name.clone(),
        size_bytes: size_bytes(args.size.as_deref())?,
        storage_class: args.class.clone().unwrap_or_default(),
        node: args.node.clone().unwrap_or_default(),
        labels: pairs(&args.labels),
        request_id: context.request_id(1)?,
        ..Default::default()
    };
    // The source comes first, so that a mistake in it creates no volume.
    let (source, mut origin) = Box::pin(open_source(context, &args, &namespace)).await?;
    // A copy under another name is not the project's, and `compose down --volumes` must spare it.
    if args.from_docker.as_ref() != Some(&name) {
        origin.compose_project.clear();
    }
    let (volume, is_new) = Box::pin(find_or_create(context, wanted, &origin)).await?;
    let follows_origin =
        volume.node.is_empty() && volume.storage_class == quorate_model::volume::DEFAULT_CLASS;
    let node = args.node.or(follows_origin.then_some(origin.node)).unwrap_or_default();
    let destination = Some(FileLocation { namespace, volume: name, node, ..Default::default() });
    let upload = match context
        .client
        .upload_files(UploadStart { destination, whole_volume: true, ..UploadStart::default() })
        .await
    {
        Err(error) if is_new => {
            return Err(Failure::from(error).detail(format!("volume {full} was created, and is empty")));
        }
        opened => opened?,
    };
    let node = upload.started.node.clone();
    let imported = transfer::run(context, &args.transfer, source, Sink::Cluster(Box::new(upload))).await;
    let summary = imported.map_err(|failure| {
        failure.hint(format!("import again, or give the volume up with: quorate volume rm {full}"))
    })?;
    let mut document = serde_json::json!(summary);
    document["volume"] = full.clone().into();
    document["node"] = node.clone().into();
    context.written(&document, &full, || {
        format!("volume {full}: imported {} on {node}", transfer::describe(&summary))
    })
}

/// The archive, and what is known of the Docker volume if it comes from one.
async fn open_source(
    context: &Context,
    args: &ImportArgs,
    namespace: &str,
) -> Result<(Source, TransferStarted), Failure> {
    let Some(docker_volume) = args.from_docker.clone() else {
        let file = args.file.as_deref().filter(|path| path.as_os_str() != "-");
        return Ok((Source::archive(file).await?, TransferStarted::default()));
    };
    let node = args.from_node.clone().unwrap_or_default();
    let location =
        FileLocation { namespace: namespace.to_owned(), docker_volume, node, ..Default::default() };
    let download = match context.client.download_files(location).await {
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => {
            return Err(Failure::from(error)
                .first_hint("if its machine is not a node, pack it there with tar, and import the archive")
                .first_hint("docker volume ls    on its node, show the name with its project's prefix"));
        }
        opened => opened?,
    };
    let origin = download.started.clone();
    Ok((Source::cluster(download).await?, origin))
}

/// The volume, and whether it is new.
async fn find_or_create(
    context: &Context,
    mut wanted: api::CreateVolumeRequest,
    origin: &TransferStarted,
) -> Result<(api::Volume, bool), Failure> {
    let request =
        api::GetVolumeRequest { namespace: wanted.namespace.clone(), name: wanted.name.clone(), read: None };
    match context.client.get_volume(request).await {
        Ok(found) => {
            let volume = found.volume.unwrap_or_default();
            check_matches(&volume, &wanted)?;
            return Ok((volume, false));
        }
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => {}
        Err(error) => return Err(error.into()),
    }
    require_permission(context, &wanted.namespace).await?;
    // Another class may be shared, or be missing on that node.
    if wanted.node.is_empty() && wanted.storage_class.is_empty() {
        wanted.node.clone_from(&origin.node);
    }
    let project = &origin.compose_project;
    if project.parse::<Name>().is_ok() {
        wanted.labels.entry(STACK_LABEL.to_owned()).or_insert_with(|| project.clone());
    }
    Ok((context.client.create_volume(wanted).await?.volume.unwrap_or_default(), true))
}

/// Whoever may create a volume but not fill it would leave an empty one, on which a job would start.
async fn require_permission(context: &Context, namespace: &str) -> Result<(), Failure> {
    let request = api::CheckAccessRequest {
        verb: "import".to_owned(),
        resource: "volume".to_owned(),
        namespace: namespace.to_owned(),
    };
    if context.client.check_access(request).await?.allowed {
        return Ok(());
    }
    let message = format!("you lack the permission \"import volume\" in namespace {namespace}");
    Err(Failure::of_api(&ApiError::new(Reason::PermissionDenied, message)))
}

/// Refuses flags that an existing volume would ignore. The same command can be repeated after a failure.
fn check_matches(volume: &api::Volume, wanted: &api::CreateVolumeRequest) -> Result<(), Failure> {
    let flag = if wanted.size_bytes > 0 && wanted.size_bytes != volume.size_bytes {
        "--size"
    } else if !wanted.storage_class.is_empty() && wanted.storage_class != volume.storage_class {
        "--class"
    } else if wanted.labels.iter().any(|(key, value)| volume.labels.get(key) != Some(value)) {
        "--label"
    } else {
        return Ok(());
    };
    let full = super::full_name(volume);
    Err(Failure::new(exit::CONFLICT, format!("volume {full} already exists, and does not match {flag}"))
        .hint(format!("omit the flag, use another name, or delete the volume: quorate volume rm {full}")))
}
