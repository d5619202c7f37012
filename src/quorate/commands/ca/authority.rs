//! `ca info`, `ca root` and `ca rotate`

use std::time::Duration;

use clap::Args;
use quorate_base::time::format_duration;
use quorate_wire::api::{CertificateAuthority, GetCaRequest, RotateCaRequest};
use quorate_wire::common::{duration, moment};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::positive_duration;
use crate::cli::print::{confirm, say};
use crate::render::words::{shortened, span};

const EXAMPLES: &str = "\
Examples:
  # Rotate the CA after a manager's machine was retired
  quorate ca rotate
  # Also shorten the lifetime of node certificates
  quorate ca rotate --cert-lifetime 7d";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RotateArgs {
    /// How long to keep the old root for nodes that have not renewed [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    grace: Option<Duration>,
    /// New lifetime of node certificates [default: unchanged]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    cert_lifetime: Option<Duration>,
    /// Return without waiting for the nodes to renew
    #[arg(short, long)]
    detach: bool,
}

async fn get(context: &Context) -> Result<CertificateAuthority, Failure> {
    Ok(context.client.get_ca(GetCaRequest { read: context.read() }).await?.ca.unwrap_or_default())
}

pub(super) async fn info(context: &Context) -> Result<(), Failure> {
    let ca = get(context).await?;
    context.written(&ca, &ca.fingerprint, || describe(&ca))
}

pub(super) async fn root(context: &Context) -> Result<(), Failure> {
    let ca = get(context).await?;
    context.written(&ca, ca.roots.trim_end(), || ca.roots.trim_end().to_owned())
}

pub(super) async fn rotate(context: &Context, args: RotateArgs) -> Result<(), Failure> {
    confirm(&context.global, "Replace the CA and revoke all join tokens?")?;
    let request = RotateCaRequest {
        grace: args.grace.map(duration),
        certificate_lifetime: args.cert_lifetime.map(duration),
        request_id: context.request_id(1)?,
    };
    let mut ca = context.client.rotate_ca(request).await?.ca.unwrap_or_default();
    if !args.detach {
        if !context.json() && !context.names_only() {
            say("waiting for the nodes to renew their certificates");
        }
        let finished = async || Ok(Some(get(context).await?).filter(|ca| !ca.rotating));
        ca = super::wait(context, "quorate ca info    check progress", finished).await?;
    }
    context.written(&ca, &ca.fingerprint, || {
        format!(
            "{}\n\nTake a new backup, and update copies of the root certificate with: quorate ca root",
            describe(&ca)
        )
    })
}

fn describe(ca: &CertificateAuthority) -> String {
    let renewed = (ca.nodes as usize).saturating_sub(ca.pending_nodes.len());
    let rows = [
        ("Root", format!("sha256:{}", ca.fingerprint)),
        ("Expires", ca.expire_time.as_ref().map(|at| moment(at).to_string()).unwrap_or_default()),
        (
            "Lifetime",
            format!(
                "{} for node certificates",
                format_duration(ca.certificate_lifetime.as_ref().map(span).unwrap_or_default())
            ),
        ),
        ("Nodes", format!("{renewed} of {} use this root", ca.nodes)),
        ("Pending", shortened(&ca.pending_nodes.join(", "), 200)),
        (
            "Rotation",
            if ca.rotating { "in progress; the previous root is still trusted" } else { "" }.to_owned(),
        ),
    ];
    let lines = rows
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(label, value)| format!("{label:<10}{value}"));
    lines.collect::<Vec<_>>().join("\n")
}
