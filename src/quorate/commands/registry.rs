//! `registry`. A login is a secret of the namespace, which the managers find by its name.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use quorate_docker_login::{DockerCredential, Lookup};
use quorate_model::registry::{self, DEFAULT, TOKEN_USER, host_of_login, login_secret};
use quorate_wire::api::{
    CheckRegistryLoginRequest, CreateSecretRequest, DataObject, DeleteSecretRequest, ListSecretsRequest,
    RotateSecretRequest,
};
use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::job::warn;
use super::secret::input;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::pages;
use crate::cli::wait::display::Display;
use crate::cli::wait::has_reason;
use crate::render::image::LOGIN_COLUMNS;
use crate::render::words::printable;

/// Where a Docker client stores its login for the default registry.
const DEFAULT_SERVER: &str = "https://index.docker.io/v1/";

const LOGIN_EXAMPLES: &str = "\
Every pull in the namespace uses the current login, so renewing it restarts nothing. A login that the registry
refuses is not stored.

Examples:
  # Store a token, which is asked for
  quorate registry login registry.example.com --username ci
  # Pass on the login of this machine's Docker client
  quorate registry login registry.example.com";

const LOGOUT_EXAMPLES: &str = "\
Examples:
  # Delete a login. Running tasks are not affected
  quorate registry logout registry.example.com";

const LS_EXAMPLES: &str = "\
Examples:
  # List the logins of a namespace
  quorate registry ls -n shop";

#[derive(Debug, Subcommand)]
pub(crate) enum RegistryCommand {
    /// Store or renew the namespace's login for a registry
    #[command(alias = "create", after_help = LOGIN_EXAMPLES)]
    Login(LoginArgs),
    /// Delete the namespace's login for a registry
    #[command(alias = "rm", after_help = LOGOUT_EXAMPLES)]
    Logout {
        /// The registry's host and port
        #[arg(default_value = DEFAULT)]
        registry: String,
    },
    /// List the registries that the namespace has a login for
    #[command(visible_alias = "list", after_help = LS_EXAMPLES)]
    Ls,
}

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// The registry's host and port
    #[arg(default_value = DEFAULT)]
    registry: String,
    /// The user, whose password is then asked for [default: the login of this machine's Docker client]
    #[arg(short, long, value_name = "USER")]
    username: Option<String>,
    /// Read the password or token from standard input
    #[arg(long, requires = "username")]
    password_stdin: bool,
}

struct Login {
    username: String,
    password: String,
}

impl Login {
    /// This form names the host, so the password can go to no other.
    fn secret_value(&self, host: &str) -> String {
        json!({"auths": {host: {"username": self.username, "password": self.password}}}).to_string()
    }
}

pub(super) async fn run(context: &Context, command: RegistryCommand) -> Result<(), Failure> {
    let namespace = context.namespace.as_ref().map_or("default", |namespace| namespace.as_str());
    match command {
        RegistryCommand::Login(args) => Box::pin(log_in(context, namespace, args)).await,
        RegistryCommand::Logout { registry } => {
            Box::pin(log_out(context, namespace, &host(&registry)?)).await
        }
        RegistryCommand::Ls => Box::pin(list(context, namespace)).await,
    }
}

fn host(typed: &str) -> Result<String, Failure> {
    registry::parse_host("registry", typed).map_err(|invalid| Failure::new(exit::INVALID, invalid.reason))
}

async fn log_in(context: &Context, namespace: &str, args: LoginArgs) -> Result<(), Failure> {
    let host = host(&args.registry)?;
    input::require_private(context)?;
    let login = match args.username {
        Some(username) => typed_login(context, username, args.password_stdin)?,
        None => local_login(&host)
            .await?
            .map_err(|why| Failure::new(exit::INVALID, why).hint("give a user with --username"))?,
    };
    Box::pin(check(context, namespace, &host, &login)).await?;
    let document = store(context, namespace, &host, &login).await?;
    context
        .written(&document, &host, || format!("registry {host}: stored the login for namespace {namespace}"))
}

fn typed_login(context: &Context, username: String, from_stdin: bool) -> Result<Login, Failure> {
    let typed = input::read(&context.global, from_stdin.then_some("-".as_ref()), "password")?;
    let text = String::from_utf8(typed)
        .map_err(|_| Failure::new(exit::INVALID, "the password is not UTF-8 text"))?;
    let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned();
    if username.is_empty() || password.is_empty() {
        return Err(Failure::new(exit::INVALID, "neither the user nor the password may be empty"));
    }
    if username.contains(':') {
        return Err(Failure::new(exit::INVALID, "a user name cannot contain a colon")
            .hint("give only the user to --username"));
    }
    Ok(Login { username, password })
}

/// The login of this machine's Docker client, or why it has none.
async fn local_login(host: &str) -> Result<Result<Login, String>, Failure> {
    let missing = format!("this machine's Docker client has no login for {host}");
    let Some(file) = quorate_docker_login::user_file() else { return Ok(Err(missing)) };
    let server = if host == DEFAULT { DEFAULT_SERVER } else { host };
    let found = quorate_docker_login::read(&file, server, &[host])
        .await
        .map_err(|why| Failure::new(exit::INVALID, why))?;
    Ok(match found {
        Lookup::Found { credential: DockerCredential::UsernamePassword(username, password), .. } => {
            Ok(Login { username, password })
        }
        Lookup::Found { credential: DockerCredential::IdentityToken(password), .. } => {
            Ok(Login { username: TOKEN_USER.to_owned(), password })
        }
        Lookup::Missing => Err(missing),
        Lookup::HelperFailed(why) => Err(format!("{missing}: {why}")),
    })
}

/// Fails only if the registry refuses the login. One that cannot be tried now may still be right.
async fn check(context: &Context, namespace: &str, host: &str, login: &Login) -> Result<(), Failure> {
    let request = CheckRegistryLoginRequest {
        namespace: namespace.to_owned(),
        registry: host.to_owned(),
        login: login.secret_value(host).into(),
    };
    let why = match context.client.check_registry_login(request).await {
        Ok(response) if response.accepted => return Ok(()),
        Ok(response) if response.refused => {
            let text = format!("registry {host} refuses the login: {}", printable(&response.message));
            return Err(
                Failure::new(exit::INVALID, text).hint("nothing was stored; check the user and the password")
            );
        }
        Ok(response) => response.message,
        Err(error) => error.to_string(),
    };
    warn(&context.global, &format!("the login could not be tried: {}", printable(&why)));
    Ok(())
}

/// Creates or renews the secret, and returns the response.
async fn store(context: &Context, namespace: &str, host: &str, login: &Login) -> Result<Value, Failure> {
    let create = CreateSecretRequest {
        namespace: namespace.to_owned(),
        name: login_secret(host),
        value: login.secret_value(host).into(),
        ..Default::default()
    };
    match Box::pin(context.client.create_secret(create.clone())).await {
        Err(error) if has_reason(&error, Reason::ResourceExists) => {
            let CreateSecretRequest { namespace, name, value, .. } = create;
            let rotate = RotateSecretRequest { namespace, name, value, ..Default::default() };
            Ok(json!(Box::pin(context.client.rotate_secret(rotate)).await?))
        }
        created => Ok(json!(created?)),
    }
}

/// Gives the namespace the logins that this machine's Docker client has for the registries of `images`.
pub(crate) async fn pass_on(context: &Context, namespace: &str, images: &[&str]) -> Result<(), Failure> {
    let mut reasons = Vec::new();
    let hosts: BTreeSet<String> = images.iter().map(|image| registry::of(image)).collect();
    for host in &hosts {
        match local_login(host).await? {
            Ok(login) => {
                input::require_private(context)?;
                store(context, namespace, host, &login).await?;
                Display::new(context)
                    .note(context, &format!("registry {host}: stored the login for namespace {namespace}"));
            }
            Err(why) => reasons.push(why),
        }
    }
    // Beside a private registry, a public one without a login is nothing unusual.
    if reasons.len() == hosts.len() {
        reasons.iter().for_each(|why| warn(&context.global, why));
    }
    Ok(())
}

async fn log_out(context: &Context, namespace: &str, host: &str) -> Result<(), Failure> {
    let request_id = context.request_id(1)?;
    let request =
        DeleteSecretRequest { namespace: namespace.to_owned(), name: login_secret(host), request_id };
    match context.client.delete_secret(request).await {
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => {
            let text = format!("namespace {namespace} has no login for {host}");
            Err(Failure::new(Failure::from(error).exit, text).hint("quorate registry ls lists them"))
        }
        deleted => context.written(&deleted?, host, || {
            format!("registry {host}: deleted the login of namespace {namespace}")
        }),
    }
}

async fn list(context: &Context, namespace: &str) -> Result<(), Failure> {
    let request =
        ListSecretsRequest { namespace: namespace.to_owned(), read: context.read(), ..Default::default() };
    let mut all = pages::secrets(context, request).await?;
    all.secrets.retain(|secret| host_of_login(&secret.name).is_some());
    let printer = &context.printer;
    let table = || printer.table_or("no registry logins", LOGIN_COLUMNS, &all.secrets, &ListArgs::default());
    let describe = |secret: &DataObject| json!({"registry": host_of_login(&secret.name), "secret": secret});
    let logins: Vec<Value> = all.secrets.iter().map(describe).collect();
    let name = |login: &Value| login["registry"].as_str().unwrap_or_default().to_owned();
    printer.list(&json!({"logins": logins}), &logins, name, table)
}
