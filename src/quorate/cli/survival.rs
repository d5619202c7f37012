//! The output and the exit code that `compose check` and `cluster check` share.

use quorate_client::ClientError;
use quorate_wire::api::{SurvivalReport, SurvivalVerdict};

use super::context::Context;
use super::exit;
use super::failure::Failure;
use super::list::ListArgs;
use super::print::print;
use crate::render::survival::{self, Scope};

/// Prints the report, and fails unless its services survive.
pub(crate) fn conclude(
    context: &Context,
    report: &SurvivalReport,
    scope: Scope,
    is_strict: bool,
) -> Result<(), Failure> {
    let shown = show(context, report, scope);
    // The verdict goes first, because a closed pipe counts as a success.
    judge(report, is_strict).and(shown)
}

pub(crate) fn show(context: &Context, report: &SurvivalReport, scope: Scope) -> Result<(), Failure> {
    if context.json() {
        return context.printer.document(report);
    }
    if context.names_only() {
        let mut critical = report.scenarios.iter().filter(|one| one.verdict() != SurvivalVerdict::Survives);
        return critical.try_for_each(|scenario| print(&scenario.name));
    }
    let layout = context.printer.layout(&ListArgs::default());
    print(&survival::report(report, scope, &layout).map_err(|why| Failure::new(exit::USAGE, why))?)
}

fn judge(report: &SurvivalReport, is_strict: bool) -> Result<(), Failure> {
    if report.verdict() != SurvivalVerdict::Survives {
        return Err(Failure::silent(exit::PLAN_UNPLACED));
    }
    if is_strict && !report.gaps.is_empty() {
        return Err(Failure::new(exit::PLAN_UNPLACED, "the report has warnings, and --strict allows none"));
    }
    Ok(())
}

/// The error for a check that has given no report.
pub(crate) fn unchecked(error: ClientError) -> Failure {
    let failure = Failure::from(error);
    if failure.exit != exit::UNAVAILABLE {
        return failure;
    }
    failure.detail("nothing was checked; a cluster without a quorum replaces no lost task")
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::{GapSeverity, SurvivalGap};

    use super::*;

    #[test]
    fn only_survival_passes_and_strict_also_refuses_warnings() {
        let code = |verdict: SurvivalVerdict, warnings, is_strict| {
            let gaps =
                vec![SurvivalGap { severity: GapSeverity::Warning.into(), ..Default::default() }; warnings];
            let report = SurvivalReport { verdict: verdict.into(), gaps, ..Default::default() };
            judge(&report, is_strict).map_or_else(|failure| failure.exit, |()| 0)
        };
        assert_eq!(code(SurvivalVerdict::Survives, 0, true), 0);
        assert_eq!(code(SurvivalVerdict::Survives, 1, false), 0);
        assert_eq!(code(SurvivalVerdict::Survives, 1, true), 11);
        for verdict in [SurvivalVerdict::Unspecified, SurvivalVerdict::Pending, SurvivalVerdict::Fails] {
            assert_eq!(code(verdict, 0, false), 11);
        }
    }

    #[test]
    fn a_missing_report_is_not_mistaken_for_a_gap() {
        assert_eq!(unchecked(ClientError::Unreachable { tries: Vec::new() }).exit, 9);
    }
}
