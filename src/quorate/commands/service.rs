//! `service`

use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{self, ObjectKind, change::Object};

use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::watch::redraw::{clear, redraws};
use crate::cli::{complete, pages, watch};
use crate::render::network::{SERVICES, ServiceRow, service_details};

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// List services with their addresses, ingress ports and routes
    #[command(after_help = "Examples:\n  # List the services in all namespaces\n  quorate service ls")]
    Ls(ListArgs),
    /// Show a service and its endpoints
    #[command(
        alias = "get",
        after_help = "Examples:\n  # See which tasks get traffic\n  quorate service inspect web"
    )]
    Inspect {
        /// The job, as NAME or NAMESPACE/NAME
        #[arg(add = ArgValueCandidates::new(complete::jobs))]
        name: String,
    },
}

pub(super) async fn run(context: &Context, command: ServiceCommand) -> Result<(), Failure> {
    match command {
        ServiceCommand::Ls(args) => Box::pin(list(context, &args)).await,
        ServiceCommand::Inspect { name } => inspect(context, &name).await,
    }
}

fn full_name(service: &api::Service) -> String {
    format!("{}/{}", service.namespace, service.name)
}

async fn inspect(context: &Context, text: &str) -> Result<(), Failure> {
    let JobKey { namespace, name } = context.job(text)?;
    let found =
        context.client.get_service(api::GetServiceRequest { namespace, name, read: context.read() }).await?;
    let service = found.service.clone().unwrap_or_default();
    let row = ServiceRow { service, gateway: context.gateway_ports().await };
    let layout = context.printer.layout(&ListArgs::default());
    let details =
        service_details(&row, &layout, context.now()).map_err(|why| Failure::new(exit::ERROR, why))?;
    context.written(&found, &full_name(&row.service), || details)
}

async fn list(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    if !args.watch {
        return show(context, args).await;
    }
    let mut changes = watch::namespaced_request(context, ObjectKind::Service, args);
    if redraws(context) {
        // A change of a job can alter the table without an event of its service.
        changes.kinds.push(ObjectKind::Job.into());
    }
    let gateway = context.gateway_ports().await;
    let wanted = |object: &Object| match object {
        Object::Service(one) => {
            watch::matches_filters(context, SERVICES, ServiceRow { service: one.clone(), gateway }, args)
        }
        _ => Ok(false),
    };
    watch::list(context, changes, wanted, async || show(context, args).await).await
}

async fn show(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    let namespace = context.listed_namespace();
    let selector = args.selector.clone().unwrap_or_default();
    let request =
        api::ListServicesRequest { namespace, selector, read: context.read(), ..Default::default() };
    let mut all = pages::services(context, request).await?;
    let printer = &context.printer;
    let gateway = context.gateway_ports().await;
    let mut rows = all.services.into_iter().map(|service| ServiceRow { service, gateway }).collect();
    printer.choose(SERVICES, &mut rows, args)?;
    all.services = rows.iter().map(|row| row.service.clone()).collect();
    if args.watch {
        clear()?;
    }
    printer.list(&all, &all.services, full_name, || printer.table_or("no services", SERVICES, &rows, args))
}
