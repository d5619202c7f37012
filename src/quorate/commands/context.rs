//! `context`

use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use quorate_model::Name;
use serde::Serialize;

use crate::cli::connection;
use crate::cli::contexts_file::{self, Contexts, Saved};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::print::{Printer, confirm, print, say};
use crate::render::table::{Align, Column, Keep, column};

const LS_EXAMPLES: &str = "\
Examples:
  # List the saved contexts
  quorate context ls";

const USE_EXAMPLES: &str = "\
Examples:
  # Send later commands to prod
  quorate context use prod";

const SET_EXAMPLES: &str = "\
Examples:
  # Save a cluster
  quorate context set local -m 127.0.0.1:7420
  # Change its namespace and keep the other settings
  quorate context set local -n shop
  # Find a secure cluster again after all its managers have moved
  quorate context set prod -m 10.1.0.1:7420 --refresh
  # Save a secure cluster
  quorate context set prod -m 10.0.0.1:7420 --tls-ca ca.pem --auth-token-file token.txt";

const EXPORT_EXAMPLES: &str = "\
Examples:
  # Copy the current context to another machine
  quorate context export | ssh laptop quorate context import prod -";

const IMPORT_EXAMPLES: &str = "\
Examples:
  # Save an exported context
  quorate context import prod prod.toml
  # Reach the cluster through another address
  quorate context import prod prod.toml -m gateway.example.com:7420";

const RM_EXAMPLES: &str = "\
Examples:
  # Delete a context without prompting
  quorate context rm staging --yes";

const SHOW_EXAMPLES: &str = "\
Examples:
  # Show the current context
  quorate context show";

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List contexts; * marks the current one
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// Set the current context
    #[command(after_help = USE_EXAMPLES)]
    Use {
        /// Context name
        #[arg(add = ArgValueCandidates::new(contexts_file::candidates))]
        name: String,
    },
    /// Create or update a context from --manager, --namespace, --security and the credential options
    #[command(alias = "create", after_help = SET_EXAMPLES)]
    Set {
        /// Context name
        name: String,
        /// Keep the managers and the root certificate up to date from the cluster, also with --manager
        #[arg(long)]
        refresh: bool,
    },
    /// Print a context, including its credentials
    #[command(after_help = EXPORT_EXAMPLES)]
    Export {
        /// Context name [default: the current context]
        #[arg(add = ArgValueCandidates::new(contexts_file::candidates))]
        name: Option<String>,
    },
    /// Save the output of context export
    #[command(after_help = IMPORT_EXAMPLES)]
    Import {
        /// Context name
        name: String,
        /// File to read, or - for standard input
        file: std::path::PathBuf,
    },
    /// Delete a context
    #[command(after_help = RM_EXAMPLES)]
    Rm {
        /// Context name
        #[arg(add = ArgValueCandidates::new(contexts_file::candidates))]
        name: String,
    },
    /// Show a context
    #[command(alias = "get", alias = "inspect")]
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// Context name [default: the current context]
        #[arg(add = ArgValueCandidates::new(contexts_file::candidates))]
        name: Option<String>,
    },
}

/// A line of `context ls`.
#[derive(Clone, Debug, Serialize)]
struct Row {
    name: String,
    current: bool,
    #[serde(flatten)]
    saved: Saved,
}

impl Row {
    fn new(contexts: &Contexts, name: &str, saved: &Saved) -> Self {
        let hide = |secret: &Option<String>| secret.as_ref().map(|_| "(hidden)".to_owned());
        let saved = Saved { token: hide(&saved.token), key: hide(&saved.key), ..saved.clone() };
        Self { name: name.to_owned(), current: contexts.current.as_deref() == Some(name), saved }
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("current", "", Align::Left, Keep::Always, |row, _| if row.current { "*" } else { "" }.into()),
    column("name", "NAME", Align::Left, Keep::Always, |row, _| row.name.as_str().into()),
    column("managers", "MANAGERS", Align::Left, Keep::Shorten(14), |row, _| {
        row.saved.managers.join(",").into()
    }),
    column("namespace", "NAMESPACE", Align::Left, Keep::Until(1), |row, _| {
        row.saved.namespace.as_deref().unwrap_or_default().into()
    }),
    column("security", "SECURITY", Align::Left, Keep::Until(2), |row, _| {
        row.saved.security.as_deref().unwrap_or_default().into()
    }),
];

pub(super) fn run(global: &Global, command: ContextCommand) -> Result<(), Failure> {
    let contexts = Contexts::load()?;
    let or_current = |name: Option<String>| {
        name.or_else(|| contexts.current.clone()).ok_or_else(|| {
            Failure::new(exit::NOT_FOUND, "no current context is set").hint("quorate context use NAME")
        })
    };
    let printer = Printer::new(global);
    match command {
        ContextCommand::Ls => {
            let row = |(name, saved): (&String, &Saved)| Row::new(&contexts, name, saved);
            let rows: Vec<Row> = contexts.contexts.iter().map(row).collect();
            let whole = serde_json::json!({ "contexts": rows });
            printer.list(
                &whole,
                &rows,
                |row| row.name.clone(),
                || {
                    let layout = printer.layout(&ListArgs::default());
                    let table = crate::render::table::draw(COLUMNS, &rows, &layout, printer.now())?;
                    Ok(if rows.is_empty() { "no contexts".to_owned() } else { table })
                },
            )
        }
        ContextCommand::Show { name } => {
            let name = or_current(name)?;
            printer.object(&Row::new(&contexts, &name, contexts.get(&name)?), &name)
        }
        ContextCommand::Export { name } => {
            let mut saved = contexts.get(&or_current(name.or_else(|| global.context.clone()))?)?.clone();
            saved.add_managers_of_node();
            let text = toml::to_string(&Saved { node_dir: None, ..saved });
            print(text.map_err(|error| Failure::new(exit::ERROR, error.to_string()))?.trim_end())
        }
        ContextCommand::Import { name, file } => {
            let saved: Saved = contexts_file::parse(&connection::read_secret(&file)?)
                .map_err(|why| Failure::new(exit::INVALID, format!("{}: {why}", file.display())))?;
            if contexts.contexts.contains_key(&name) {
                confirm(global, &format!("Replace context {name}?"))?;
            }
            save(global, &name, connection::overridden(global, Saved { node_dir: None, ..saved })?)
        }
        ContextCommand::Use { name } => update(global, &format!("switched to context {name}"), |contexts| {
            contexts.get(&name)?;
            contexts.current = Some(name.clone());
            Ok(())
        }),
        ContextCommand::Set { name, refresh } => {
            let saved =
                connection::overridden(global, contexts.contexts.get(&name).cloned().unwrap_or_default())?;
            if refresh && (saved.ca.is_none() || global.balanced) {
                return Err(Failure::new(
                    exit::USAGE,
                    "--refresh needs the cluster's own CA (--tls-ca), and no --balanced",
                ));
            }
            save(global, &name, Saved { refresh: refresh || saved.refresh, ..saved })
        }
        ContextCommand::Rm { name } => {
            contexts.get(&name)?;
            confirm(global, &format!("Delete context {name}?"))?;
            update(global, &format!("deleted context {name}"), |contexts| {
                contexts.contexts.remove(&name);
                contexts.current.take_if(|current| *current == name);
                Ok(())
            })
        }
    }
}

fn update(
    global: &Global,
    report: &str,
    change: impl FnOnce(&mut Contexts) -> Result<(), Failure>,
) -> Result<(), Failure> {
    Contexts::update(change)?;
    if !global.quiet {
        say(report);
    }
    Ok(())
}

fn save(global: &Global, name: &str, saved: Saved) -> Result<(), Failure> {
    let invalid = |why: String| Failure::new(exit::INVALID, why);
    Name::parse("context", name).map_err(|error| invalid(error.to_string()))?;
    if saved.managers.is_empty() {
        return Err(Failure::new(
            exit::USAGE,
            format!("context {name} needs managers: add --manager HOST:PORT,…"),
        ));
    }
    saved.check().map_err(invalid)?;
    connection::security(&saved)?;
    update(global, &format!("saved context {name}"), |contexts| {
        contexts.contexts.insert(name.to_owned(), saved);
        // The first context becomes the current one.
        contexts.current.get_or_insert_with(|| name.to_owned());
        Ok(())
    })
}
