//! `gateway`

mod address;
mod dns;

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueHint};
use quorate_wire::api::{AcmeDirectory, GetGatewayRequest, GetGatewayResponse, UpdateGatewayRequest};

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::render::gateway::{certificates, route_url, routes};

const ROUTES_EXAMPLES: &str = "\
Examples:
  # See where requests go, which rules apply, and why a route fails
  quorate gateway routes";

const CERTIFICATES_EXAMPLES: &str = "\
Examples:
  # See when certificates expire, and why an order failed
  quorate gateway certificates";

const ACME_EXAMPLES: &str = "\
Examples:
  # Order certificates from Let's Encrypt, accepting its terms of service
  quorate gateway acme letsencrypt --email ops@example.com
  # Use a private authority
  quorate gateway acme https://ca.example.com/directory --directory-ca root.pem";

const RENEW_EXAMPLES: &str = "\
Examples:
  # Try again after correcting a DNS record
  quorate gateway renew shop.example.com";

/// More than the managers accept.
const MAX_READ_BYTES: u64 = 128 << 10;

#[derive(Debug, Subcommand)]
pub(crate) enum GatewayCommand {
    /// List the routes, with their rules and ready tasks
    #[command(alias = "ls", after_help = ROUTES_EXAMPLES)]
    Routes,
    /// Manage DNS zones, for records that follow the gateways and for wildcard certificates
    #[command(subcommand)]
    Dns(dns::DnsCommand),
    /// Keep an IP address on a node whose gateway works
    #[command(subcommand, alias = "addresses")]
    Address(address::AddressCommand),
    /// List the certificates of routed hosts
    #[command(alias = "certs", after_help = CERTIFICATES_EXAMPLES)]
    Certificates,
    /// Show or change where certificates are ordered
    #[command(after_help = ACME_EXAMPLES)]
    Acme(AcmeArgs),
    /// Order a host's ACME certificate now
    #[command(after_help = RENEW_EXAMPLES)]
    Renew {
        /// The host of a route
        host: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AcmeArgs {
    /// A URL, letsencrypt, letsencrypt-staging or off. Choosing one accepts its terms of service
    directory: Option<String>,
    /// Contact address of the account
    #[arg(long, value_name = "ADDRESS", requires = "directory")]
    email: Option<String>,
    /// Roots that verify the directory's server [default: the system's]
    #[arg(long, value_name = "FILE", requires = "directory", value_hint = ValueHint::FilePath)]
    directory_ca: Option<PathBuf>,
}

pub(super) async fn run(context: &Context, command: GatewayCommand) -> Result<(), Failure> {
    let (request, name, text) = match command {
        GatewayCommand::Routes => return list_routes(context).await,
        GatewayCommand::Address(command) => return Box::pin(address::run(context, command)).await,
        GatewayCommand::Certificates => {
            let found = get(context).await?;
            let printer = &context.printer;
            let table =
                || certificates(&found.certificates, &printer.layout(&ListArgs::default()), printer.now());
            return printer.list(&found, &found.certificates, |one| one.host.clone(), table);
        }
        GatewayCommand::Acme(AcmeArgs { directory: None, .. }) => {
            let acme = get(context).await?.acme.unwrap_or_default();
            return context.written(&acme, &acme.url, || describe(&acme));
        }
        GatewayCommand::Acme(AcmeArgs { directory: Some(directory), email, directory_ca }) => {
            let ca_pem = directory_ca.as_deref().map(read).transpose()?.unwrap_or_default();
            let acme =
                AcmeDirectory { url: url(&directory).to_owned(), email: email.unwrap_or_default(), ca_pem };
            let text = describe(&acme);
            (UpdateGatewayRequest { acme: Some(acme), ..Default::default() }, directory, text)
        }
        GatewayCommand::Dns(command) => return Box::pin(dns::run(context, command)).await,
        GatewayCommand::Renew { host } => {
            let text = format!("ordering a certificate for {host}; see quorate gateway certificates");
            (UpdateGatewayRequest { renew_host: host.clone(), ..Default::default() }, host, text)
        }
    };
    let request = UpdateGatewayRequest { request_id: context.request_id(1)?, ..request };
    context.written(&context.client.update_gateway(request).await?, &name, || text)
}

async fn list_routes(context: &Context) -> Result<(), Failure> {
    let request = GetGatewayRequest { include_routes: true, ..request(context) };
    let found = context.client.get_gateway(request).await?;
    let total = found.total_routes.unwrap_or_default();
    let printer = &context.printer;
    let gateway = context.gateway_ports().await;
    let table = || {
        routes(
            &found.routes,
            &found.conditions,
            total,
            gateway,
            &printer.layout(&ListArgs::default()),
            printer.now(),
        )
    };
    printer.list(&found, &found.routes, |one| route_url(one, gateway), table)
}

fn request(context: &Context) -> GetGatewayRequest {
    GetGatewayRequest { namespace: context.listed_namespace(), read: context.read(), ..Default::default() }
}

async fn get(context: &Context) -> Result<GetGatewayResponse, Failure> {
    Ok(context.client.get_gateway(request(context)).await?)
}

fn url(directory: &str) -> &str {
    match directory.trim() {
        "off" => "",
        "letsencrypt" => "https://acme-v02.api.letsencrypt.org/directory",
        "letsencrypt-staging" => "https://acme-staging-v02.api.letsencrypt.org/directory",
        url => url,
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    let text = File::open(path).and_then(|file| std::io::read_to_string(file.take(MAX_READ_BYTES)));
    match text
        .map_err(|error| Failure::new(exit::INVALID, format!("cannot read {}: {error}", path.display())))?
    {
        text if text.is_empty() => Err(Failure::new(exit::INVALID, format!("{} is empty", path.display()))),
        text => Ok(text),
    }
}

fn describe(acme: &AcmeDirectory) -> String {
    match (acme.url.as_str(), acme.email.as_str()) {
        ("", _) => "ACME is off".to_owned(),
        (url, "") => format!("certificates are ordered from {url}"),
        (url, email) => format!("certificates are ordered from {url} as {email}"),
    }
}
