//! `context`

use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use quorate_model::Name;
use serde::Serialize;

use crate::cli::complete;
use crate::cli::contexts_file::{Contexts, Saved};
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::print::{Printer, confirm, say};
use crate::failure::Failure;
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
  quorate context set local -n shop";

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
    #[command(alias = "list")]
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// Set the current context
    #[command(after_help = USE_EXAMPLES)]
    Use {
        /// Context name
        #[arg(add = ArgValueCandidates::new(complete::contexts))]
        name: String,
    },
    /// Create or update a context from --manager, --namespace and --security
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// Context name
        name: String,
    },
    /// Delete a context
    #[command(alias = "delete")]
    #[command(after_help = RM_EXAMPLES)]
    Rm {
        /// Context name
        #[arg(add = ArgValueCandidates::new(complete::contexts))]
        name: String,
    },
    /// Show a context
    #[command(alias = "get", alias = "inspect")]
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// Context name [default: the current context]
        #[arg(add = ArgValueCandidates::new(complete::contexts))]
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
    let mut contexts = Contexts::load()?;
    let printer = Printer::new(global);
    match command {
        ContextCommand::Ls => {
            let row = |(name, saved): (&String, &Saved)| Row {
                name: name.clone(),
                current: contexts.current.as_ref() == Some(name),
                saved: saved.clone(),
            };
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
            let Some(name) = name.or_else(|| contexts.current.clone()) else {
                return Err(Failure::new(6, "no current context is set").hint("quorate context use NAME"));
            };
            let current = contexts.current.as_deref() == Some(&name);
            let row = Row { saved: contexts.get(&name)?.clone(), name, current };
            printer.object(&row, &row.name)
        }
        ContextCommand::Use { name } => {
            contexts.get(&name)?;
            contexts.current = Some(name.clone());
            contexts.save()?;
            report(global, &format!("switched to context {name}"));
            Ok(())
        }
        ContextCommand::Set { name } => {
            set(&mut contexts, global, &name)?;
            contexts.save()?;
            report(global, &format!("saved context {name}"));
            Ok(())
        }
        ContextCommand::Rm { name } => {
            contexts.get(&name)?;
            confirm(global, &format!("Delete context {name}?"))?;
            contexts.contexts.remove(&name);
            contexts.current.take_if(|current| *current == name);
            contexts.save()?;
            report(global, &format!("deleted context {name}"));
            Ok(())
        }
    }
}

fn report(global: &Global, text: &str) {
    if !global.quiet {
        say(text);
    }
}

fn set(contexts: &mut Contexts, global: &Global, name: &str) -> Result<(), Failure> {
    let invalid = |why: String| Failure::new(5, why);
    Name::parse("context", name).map_err(|error| invalid(error.to_string()))?;
    let saved = contexts.contexts.entry(name.to_owned()).or_default();
    if !global.managers.is_empty() {
        saved.managers = global.managers.clone();
    }
    saved.namespace = global.namespace.clone().or(saved.namespace.take());
    saved.security = global.security.as_ref().map(ToString::to_string).or(saved.security.take());
    if saved.managers.is_empty() {
        return Err(Failure::new(2, format!("context {name} needs managers: add --manager HOST:PORT,…")));
    }
    saved.check().map_err(invalid)?;
    // The first context becomes the current one.
    contexts.current.get_or_insert_with(|| name.to_owned());
    Ok(())
}
