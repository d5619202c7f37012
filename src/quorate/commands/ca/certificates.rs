//! `ca issue`, `ca ls` and `ca revoke`

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_pki::{CredentialFiles, PrivateKey};
use quorate_wire::api::{
    CertificateHolder, CertificateRole, IssueCertificateRequest, ListCertificatesRequest,
    RevokeCertificateRequest,
};
use quorate_wire::common::{duration, moment};

use super::failure;
use crate::cli::connection::read_secret;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::positive_duration;
use crate::cli::list::ListArgs;
use crate::cli::print::confirm;
use crate::render::table::{Align, Column, Keep, column, draw};
use crate::render::words::{age, ago, or_none, word};

/// The number of digits of an ID that are shown.
const SHORT_ID: usize = 12;

const ISSUE_EXAMPLES: &str = "\
Examples:
  # Write ci.pem, ci-key.pem and ci-ca.pem
  quorate ca issue ci --policy submitter:shop --ttl 30d
  # Certify a key that stays with its owner
  quorate ca issue oncall --policy operator --csr oncall.csr";

const REVOKE_EXAMPLES: &str = "\
Examples:
  # Revoke a user's certificate and close its connections
  quorate ca revoke ci";

#[derive(Debug, Args)]
#[command(after_help = ISSUE_EXAMPLES)]
pub(crate) struct IssueArgs {
    /// The user's name
    name: String,
    /// Policy to grant; repeatable
    #[arg(long = "policy", value_name = "POLICY[:NAMESPACE]", required = true, value_delimiter = ',')]
    policies: Vec<String>,
    /// How long it is valid [default: 90d]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    ttl: Option<Duration>,
    /// Sign this PEM request instead of generating a key
    #[arg(long, value_name = "FILE")]
    csr: Option<PathBuf>,
    /// Directory for the files
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
}

#[derive(Debug, Args)]
#[command(after_help = REVOKE_EXAMPLES)]
pub(crate) struct RevokeArgs {
    /// A name or an ID from ca ls
    holder: String,
}

const COLUMNS: &[Column<CertificateHolder>] = &[
    column("id", "ID", Align::Left, Keep::Always, |one, _| short_id(one).into()),
    column("name", "NAME", Align::Left, Keep::Always, |one, _| one.name.as_str().into()),
    column("role", "ROLE", Align::Left, Keep::Always, |one, _| role(one).into()),
    column("policies", "POLICIES", Align::Left, Keep::Shorten(12), |one, _| {
        or_none(&one.policies.join(",")).into()
    }),
    column("age", "AGE", Align::Right, Keep::Until(1), |one, now| ago(one.create_time.as_ref(), now)),
    column("expires", "EXPIRES IN", Align::Right, Keep::Always, |one, now| {
        one.expire_time.as_ref().map_or_else(|| "renews".to_owned(), |at| age(moment(at).since(now))).into()
    }),
];

fn short_id(holder: &CertificateHolder) -> &str {
    holder.id.get(..SHORT_ID).unwrap_or(&holder.id)
}

fn role(holder: &CertificateHolder) -> String {
    word(holder.role().as_str_name(), "CERTIFICATE_ROLE_")
}

pub(super) async fn issue(context: &Context, args: IssueArgs) -> Result<(), Failure> {
    let files = CredentialFiles::new(&args.out, &args.name, args.csr.is_none()).map_err(failure)?;
    let (csr, key) = match &args.csr {
        Some(path) => (read_secret(path)?, None),
        None => {
            PrivateKey::generate().and_then(|key| Ok((key.csr()?, Some(key.to_pem())))).map_err(failure)?
        }
    };
    let request = IssueCertificateRequest {
        name: args.name,
        policies: args.policies,
        csr,
        ttl: args.ttl.map(duration),
        request_id: context.request_id(1)?,
    };
    let response = context.client.issue_certificate(request).await?;
    let paths = files
        .write(&response.roots, &response.certificate, key.as_ref().map(|key| key.as_str()))
        .map_err(failure)?;
    let holder = response.holder.clone().unwrap_or_default();
    context.written(&response, &holder.id, || {
        format!("user {}: issued certificate {}\n  {}", holder.name, short_id(&holder), flags(&paths))
    })
}

/// The flags that select credential files.
pub(super) fn flags(paths: &[PathBuf]) -> String {
    let flag = |(flag, path): (&str, &PathBuf)| {
        format!("{flag} {}", quorate_daemon_shared::quoted(&path.to_string_lossy()))
    };
    ["--tls-ca", "--tls-cert", "--tls-key"].into_iter().zip(paths).map(flag).collect::<Vec<_>>().join(" ")
}

pub(super) async fn list(context: &Context) -> Result<(), Failure> {
    let response = context.client.list_certificates(ListCertificatesRequest { read: context.read() }).await?;
    let table = || match &response.holders[..] {
        [] => Ok("no certificates".to_owned()),
        holders => draw(COLUMNS, holders, &context.printer.layout(&ListArgs::default()), context.now()),
    };
    context.printer.list(&response, &response.holders, |holder| holder.id.clone(), table)
}

pub(super) async fn revoke(
    context: &Context,
    RevokeArgs { holder: given }: RevokeArgs,
) -> Result<(), Failure> {
    let mut found = context.client.list_certificates(ListCertificatesRequest::default()).await?.holders;
    found.retain(|one| one.name == given || (given.len() >= SHORT_ID && one.id.starts_with(&given)));
    let hint = "quorate ca ls    list the certificates";
    let holder = match &found[..] {
        [one] => one,
        [] => {
            return Err(
                Failure::new(exit::NOT_FOUND, format!("there is no certificate {given:?}")).hint(hint)
            );
        }
        _ => {
            return Err(Failure::new(
                exit::USAGE,
                format!("{given:?} has {} certificates; give an ID", found.len()),
            )
            .hint(hint));
        }
    };
    if holder.role() == CertificateRole::Agent {
        confirm(&context.global, &format!("Disconnect node {}? Its tasks will be replaced.", holder.name))?;
    }
    let request = RevokeCertificateRequest { id: holder.id.clone(), request_id: context.request_id(1)? };
    let response = context.client.revoke_certificate(request).await?;
    context.written(&response, &holder.id, || {
        format!("{} {}: revoked certificate {}", role(holder), holder.name, short_id(holder))
    })
}
