//! `gateway dns`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};
use quorate_wire::api::{DeleteDnsZoneRequest, GetDnsRequest, GetDnsResponse, SetDnsZoneRequest};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::commands::secret::input;
use crate::render::dns;

const SET_EXAMPLES: &str = "\
Examples:
  # Publish the routes of a namespace; the file has a line CF_DNS_API_TOKEN=...
  quorate gateway dns set example.com --provider cloudflare --credentials dns.env --grant default
  # Replace a record that was made by hand
  quorate gateway dns set example.com --take-over shop.example.com
  # Use the zone only for certificates
  quorate gateway dns set example.com --records none";

const LS_EXAMPLES: &str = "\
Examples:
  # See which namespaces may use each zone
  quorate gateway dns ls";

const RECORDS_EXAMPLES: &str = "\
Examples:
  # See where each host points, and why an update fails
  quorate gateway dns records";

const RM_EXAMPLES: &str = "\
Examples:
  # Stop updating a zone
  quorate gateway dns rm example.com";

#[derive(Debug, Subcommand)]
pub(crate) enum DnsCommand {
    /// Add or change a zone, and grant it to namespaces
    #[command(alias = "create", after_help = SET_EXAMPLES)]
    Set(Box<SetArgs>),
    /// List the zones
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// List the records of routed hosts
    #[command(after_help = RECORDS_EXAMPLES)]
    Records,
    /// Forget a zone and its credentials, and leave its records as they are
    #[command(after_help = RM_EXAMPLES)]
    Rm {
        /// The zone's domain
        zone: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// The zone's domain. Settings that are not given keep their values
    zone: String,
    /// Who serves it, such as rfc2136, cloudflare or route53
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// File with the provider's variables as NAME=VALUE, or - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    credentials: Option<PathBuf>,
    /// Let these namespaces publish routes and order certificates in it
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    grant: Vec<String>,
    /// Take it from these namespaces
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    revoke: Vec<String>,
    /// What records point at: gateways, none, or IP addresses [default: gateways]
    #[arg(long, value_name = "TARGET")]
    records: Option<String>,
    /// How long resolvers may cache a record [default: by provider]
    #[arg(long, value_name = "TIME", value_parser = ttl_seconds)]
    ttl: Option<u32>,
    /// Replace the address records of these routed hosts, whoever made them
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    take_over: Vec<String>,
    /// Leave the records of these hosts alone
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    exclude: Vec<String>,
    /// The zone at the provider, if the domain is only a part of it
    #[arg(long, value_name = "DOMAIN")]
    parent_zone: Option<String>,
}

/// A bare number counts seconds, as in a zone file.
fn ttl_seconds(text: &str) -> Result<u32, &'static str> {
    let with_unit = || u32::try_from(quorate_base::parse_duration(text).ok()?.as_secs()).ok();
    let seconds = text.trim().parse::<u32>().ok().or_else(with_unit);
    seconds.filter(|seconds| *seconds > 0).ok_or("expected at least a second, such as 30s or 5m")
}

pub(super) async fn run(context: &Context, command: DnsCommand) -> Result<(), Failure> {
    let printer = &context.printer;
    let layout = printer.layout(&ListArgs::default());
    match command {
        DnsCommand::Set(args) => set(context, *args).await,
        DnsCommand::Ls => {
            let found = get(context).await?;
            let table = || dns::zones(&found.zones, &layout, printer.now());
            printer.list(&found, &found.zones, |zone| zone.name.clone(), table)
        }
        DnsCommand::Records => {
            let found = get(context).await?;
            let table = || dns::records(&found, &layout, printer.now());
            printer.list(&found, &found.records, |record| record.host.clone(), table)
        }
        DnsCommand::Rm { zone } => {
            let request = DeleteDnsZoneRequest { name: zone.clone(), request_id: context.request_id(1)? };
            let response = context.client.delete_dns_zone(request).await?;
            let text = || format!("removed the zone {zone}; its records stay, and are no longer updated");
            context.written(&response, &zone, text)
        }
    }
}

async fn get(context: &Context) -> Result<GetDnsResponse, Failure> {
    let request = GetDnsRequest { namespace: context.listed_namespace(), read: context.read() };
    Ok(context.client.get_dns(request).await?)
}

async fn set(context: &Context, args: SetArgs) -> Result<(), Failure> {
    input::require_private(context)?;
    let credentials = match args.credentials.as_deref() {
        Some(file) => input::read_text(context, Some(file), "provider's key")?,
        None => String::new(),
    };
    let request = SetDnsZoneRequest {
        name: args.zone,
        parent_zone: args.parent_zone.unwrap_or_default(),
        provider: args.provider.unwrap_or_default(),
        credentials,
        grant: args.grant,
        revoke: args.revoke,
        ttl_seconds: args.ttl.unwrap_or(0),
        records: args.records.unwrap_or_default(),
        exclude: args.exclude,
        take_over: args.take_over,
        request_id: context.request_id(1)?,
    };
    let response = context.client.set_dns_zone(request).await?;
    let zone = response.zone.clone().unwrap_or_default();
    context.written(&response, &zone.name, || {
        let users =
            if zone.namespaces.is_empty() { "no namespace".to_owned() } else { zone.namespaces.join(", ") };
        format!("the zone {} is granted to {users}; see quorate gateway dns records", zone.name)
    })
}
