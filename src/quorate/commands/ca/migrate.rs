//! `ca init` and `ca enroll`, which write the TLS directory of `manager run` and `agent run`.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_pki::{CredentialFiles, DEFAULT_LIFETIME, JoinToken};
use serde_json::json;

use super::certificates::flags;
use super::failure;
use crate::cli::connection::read_secret;
use crate::cli::context::{Context, name};
use crate::cli::failure::Failure;

const INIT_EXAMPLES: &str = "\
Examples:
  # On one manager. Then restart it with tls.mode = \"mtls-permissive\"
  quorate ca init --name m1 --dir /var/lib/quorate/manager/tls
  # It stores the CA once it leads. docs/operate/security.md has the next steps
  quorate cluster transfer-leader m1";

const ENROLL_EXAMPLES: &str = "\
Examples:
  # Get a certificate for the existing node n1
  quorate ca enroll --name n1 --dir tls --token-file token.txt 10.0.0.1:7421";

#[derive(Debug, Args)]
#[command(after_help = INIT_EXAMPLES)]
pub(crate) struct InitArgs {
    /// This manager's name
    #[arg(long)]
    name: String,
    /// Its TLS directory (tls.dir)
    #[arg(long)]
    dir: PathBuf,
    /// Directory for the administrator's credentials
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
}

#[derive(Debug, Args)]
#[command(after_help = ENROLL_EXAMPLES)]
pub(crate) struct EnrollArgs {
    /// Agent ports of managers, as HOST:PORT
    #[arg(required = true, value_name = "ADDRESS", value_delimiter = ',')]
    addresses: Vec<String>,
    /// This node's or manager's name
    #[arg(long)]
    name: String,
    /// Its TLS directory (tls.dir)
    #[arg(long)]
    dir: PathBuf,
    /// The join token
    #[arg(long, env = "QUORATE_JOIN_TOKEN", hide_env_values = true, required_unless_present = "token_file")]
    token: Option<String>,
    /// Read the join token from a file, or from standard input for -
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

pub(super) fn init(context: &Context, args: &InitArgs) -> Result<(), Failure> {
    let node = name("manager", &args.name)?;
    let files = CredentialFiles::new(&args.out, "admin", true).map_err(failure)?;
    let admin = quorate_pki::init(&args.dir, node.as_str(), DEFAULT_LIFETIME).map_err(failure)?;
    let paths = files.write(&admin.ca, &admin.certificate, Some(&admin.key)).map_err(failure)?;
    context.written(&document(&args.name, "manager", &args.dir), &args.name, || {
        format!(
            "created a CA and the certificate of manager {node} in {}\n\
             Restart it with tls.mode = \"mtls-permissive\" and that tls.dir, then run:\n  \
             quorate cluster transfer-leader {node}\n\
             Connect as the administrator with:\n  {}",
            args.dir.display(),
            flags(&paths)
        )
    })
}

pub(super) async fn enroll(context: &Context, args: EnrollArgs) -> Result<(), Failure> {
    let node = name("node", &args.name)?;
    let token = args.token_file.map(read_secret).transpose()?.or(args.token).unwrap_or_default();
    let token: JoinToken = token.parse().map_err(failure)?;
    let role =
        quorate_pki::join(&args.dir, node.as_str(), &token, &args.addresses).await.map_err(failure)?.role;
    context.written(&document(&args.name, &role.to_string(), &args.dir), &args.name, || {
        format!("{role} {node}: stored its certificate in {}", args.dir.display())
    })
}

fn document(name: &str, role: &str, dir: &Path) -> serde_json::Value {
    json!({ "name": name, "role": role, "dir": dir.to_string_lossy() })
}
