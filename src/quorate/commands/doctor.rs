//! `doctor`

use clap::Args;
use quorate_daemon::node::dir::NodeDir;
use quorate_daemon::node::doctor::{examine, obstacles_after_setup};
use quorate_network::doctor::{Check, Outcome};

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::node_flags::DirArgs;
use crate::cli::print::{Printer, say};
use crate::render::style::Tint;
use crate::render::table::{self, Align, Cell, Column, Keep, Layout, column};

const EXAMPLES: &str = "\
Run it as root on the machine to check. On a node, it also tests the managers' ports, and the tunnel and its MTU to
every other node. It changes nothing, needs no quorum, and exits with 1 if a check fails.

Examples:
  # Check a machine before or after it joins
  quorate doctor
  # Check an agent that was started with quorate agent run
  quorate doctor --data-dir /var/lib/quorate/agent";

const COLUMNS: [Column<Check>; 3] = [
    column("name", "CHECK", Align::Left, Keep::Always, |check, _| Cell::from(check.name.as_str())),
    column("result", "RESULT", Align::Left, Keep::Always, |check, _| match check.result {
        Outcome::Ok => Cell::from("ok").tint(Tint::Good),
        Outcome::Warning => Cell::from("warning").tint(Tint::Warn),
        Outcome::Failed => Cell::from("failed").tint(Tint::Bad),
    }),
    column("detail", "DETAIL", Align::Left, Keep::Always, |check, _| Cell::from(check.detail.as_str())),
];

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    dir: DirArgs,
}

pub(super) fn run(global: &Global, args: &DoctorArgs) -> Result<(), Failure> {
    let checks = crate::cli::runtime()?.block_on(Box::pin(examine(&args.dir.locate()?)))?;
    let printer = Printer::new(global);
    // Remedies are never cut to the terminal's width.
    let layout = Layout { width: None, ..printer.layout(&ListArgs::default()) };
    let draw = || table::draw(&COLUMNS, &checks, &layout, printer.now());
    printer.list(&serde_json::json!({ "checks": checks }), &checks, |check| check.name.clone(), draw)?;
    if checks.iter().any(|check| check.result == Outcome::Failed) {
        Err(Failure::silent(exit::ERROR))
    } else {
        Ok(())
    }
}

/// Warns of what keeps traffic from a node that was just set up.
pub(super) async fn warn_after_setup(dir: &NodeDir) {
    for check in obstacles_after_setup(dir).await {
        say(&format!("warning: {}: {}", check.name, check.detail));
    }
}
