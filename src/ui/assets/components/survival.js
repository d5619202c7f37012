// A survival report: machines against services, and the gaps with their remedies.

import { status } from "../data/status.js";
import { memoize } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { count, natural } from "../lib/format.js";
import { badge, card, cli, muted, notice } from "./basics.js";
import { empty, loaded } from "./states.js";
import { table } from "./table.js";

/** @typedef {(service: CheckedService) => Child} Label */

const MAX_COLUMNS = 30;
/** With more columns, what happens to a service is only the tooltip of its cell. */
const MAX_DETAILED_COLUMNS = 5;
/** The most machines that a gap names. */
const MAX_NAMES = 4;

/** @type {Record<string, Status>} */
const STATUSES = {
  SURVIVAL_VERDICT_SURVIVES: status("survives", "good"),
  SURVIVAL_VERDICT_PENDING: status("not yet", "busy"),
  SURVIVAL_VERDICT_FAILS: status("fails", "bad"),
  LOSS_EFFECT_CONTINUES: status("continues", "good"),
  LOSS_EFFECT_RECOVERS: status("comes back", "warn"),
  LOSS_EFFECT_STAYS_DOWN: status("stays down", "bad"),
  GAP_SEVERITY_WARNING: status("warning", "warn"),
  GAP_SEVERITY_PENDING: status("pending", "busy"),
  GAP_SEVERITY_FATAL: status("needs action", "bad"),
};

const statusOf = (value = "") => STATUSES[value] ?? status("unknown", "idle");

/** @param {CheckedService} service */
const jobKey = ({ namespace, job }) => `${namespace}/${job}`;

/** @param {LossScenario} scenario */
const scenarioName = ({ kind, name }) => (kind === "machine" ? name : `${kind} ${name}`);

const impactsByJob = memoize(
  (/** @type {LossScenario} */ { impacts = [] }) => new Map(impacts.map((impact) => [jobKey(impact), impact])),
);

/** @param {{effect: string}} [impact] */
const staysDown = (impact) => impact?.effect === "LOSS_EFFECT_STAYS_DOWN";

/** @type {<T>(items: T[], isUrgent: (item: T) => boolean) => T[]} */
const urgentFirst = (items, isUrgent) => [...items.filter(isUrgent), ...items.filter((item) => !isUrgent(item))];

/** @param {LossScenario} scenario */
const verdictCell = ({ verdict, quorumLost }) => [badge(statusOf(verdict)), quorumLost && h("small", {}, "no quorum")];

/** @param {LossScenario} scenario @param {CheckedService} service @param {boolean} isDetailed */
function impactCell(scenario, service, isDetailed) {
  const impact = impactsByJob(scenario).get(jobKey(service));
  if (!impact) return scenario.omittedImpacts ? muted("not reported") : "";
  const { effect, interruption, lossMessage, message } = impact;
  return h(
    "div",
    { title: message },
    badge(statusOf(effect)),
    interruption && h("small", {}, `outage ~${Math.ceil(parseFloat(interruption))}s`),
    lossMessage && h("small", {}, `writes lost: ${lossMessage}`),
    isDetailed && h("small.muted", {}, message),
  );
}

/** @param {SurvivalReport} report @param {Label} label */
function matrix({ services = [], scenarios = [], gaps = [], omittedServices, omittedScenarios = 0 }, label) {
  if (!scenarios.length) return false;
  const byName = [...scenarios].sort((a, b) => natural(a.kind, b.kind) || natural(a.name, b.name));
  // Further columns are out of sight until the table is scrolled.
  const shown = urgentFirst(byName, ({ impacts = [] }) => impacts.some(staysDown)).slice(0, MAX_COLUMNS);
  const hidden = scenarios.length - shown.length + omittedScenarios;
  const worstGap = (/** @type {CheckedService} */ { namespace, job }) =>
    gaps.find((gap) => gap.namespace === namespace && gap.job === job && gap.severity !== "GAP_SEVERITY_WARNING");
  const isAtRisk = (/** @type {CheckedService} */ service) =>
    Boolean(worstGap(service)) || shown.some((scenario) => staysDown(impactsByJob(scenario).get(jobKey(service))));
  const nameCell = (/** @type {CheckedService} */ service) => [
    label(service),
    // No loss affects a service that is not running, so its row would look fine.
    worstGap(service) && h("small", {}, badge(statusOf(worstGap(service)?.severity))),
    service.survive && h("small.muted", {}, `survive: ${service.survive}`),
  ];
  // The first row has no service: it shows the verdict on each loss.
  const rows = [undefined, ...urgentFirst(services, isAtRisk)];
  /** @type {Column<CheckedService | undefined>[]} */
  const columns = [["Service", (service) => (service ? nameCell(service) : h("strong", {}, "Overall"))]];
  for (const scenario of shown) {
    columns.push([
      `Without ${scenarioName(scenario)}`,
      (service) =>
        service ? impactCell(scenario, service, shown.length <= MAX_DETAILED_COLUMNS) : verdictCell(scenario),
    ]);
  }
  return [
    h("div.matrix", {}, table("Machines against services", rows, columns, { pageSize: 15 })),
    h(
      "footer.muted",
      {},
      "Where a service has no entry, the loss does not affect it.",
      hidden > 0 && ` ${hidden} more machines or zones are not shown.`,
      omittedServices && ` ${count(omittedServices, "further service")} not shown.`,
    ),
  ];
}

/** @param {SurvivalGap} gap */
function exposedBy({ machines = [], zones = [] }) {
  const names = [...machines, ...zones.map((zone) => `zone ${zone}`)];
  const more = names.length - MAX_NAMES;
  return names.slice(0, MAX_NAMES).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

/** @param {SurvivalReport} report @param {Label} label */
const gapCard = ({ gaps, omittedGaps }, label) =>
  gaps &&
  card(
    "Gaps",
    table(
      "Gaps and their remedies",
      gaps,
      [
        [
          "Service",
          ({ namespace = "", job, service = "" }) => (job ? label({ namespace, job, service }) : "All services"),
        ],
        ["Severity", ({ severity }) => badge(statusOf(severity))],
        ["Loss of", exposedBy],
        ["Why", ({ message }) => message],
        ["What to do", ({ remedy }) => remedy],
      ],
      { pageSize: 8 },
    ),
    omittedGaps && muted(`${count(omittedGaps, "further gap")} not shown`),
  );

/** @param {SurvivalReport} report */
export const forecastNotice = ({ verdict, summary }) =>
  notice(statusOf(verdict).tone, h("strong", {}, "Forecast"), summary);

/** Nothing can survive the only machine, which is no fault unless a stack has promised to. @param {SurvivalReport} report */
const isSingleMachine = ({ scenarios = [], promise }) =>
  !promise && scenarios.filter(({ kind }) => kind === "machine").length === 1;

const singleMachineView = () =>
  empty(
    "This cluster has one machine",
    "If it dies, everything stops until it is back, and only a backup saves its data. With three machines, services move by themselves. This prints the command that adds one:",
    cli("cluster", "token", "create", "--role", "manager"),
  );

/** @param {Loadable<{report: SurvivalReport}>} source @param {Label} label @param {Child} command */
export function survivalCards(source, label, command) {
  if (source.data && isSingleMachine(source.data.report))
    return card("If a machine dies", singleMachineView(), command);
  return [
    card(
      "If a machine dies",
      loaded(source, ({ report }) => [
        h(
          "div.padded.stack",
          {},
          source.error && notice("warn", `This report is out of date: ${source.error.message}`),
          notice(statusOf(report.verdict).tone, report.summary),
        ),
        matrix(report, label),
      ]),
      command,
    ),
    source.data && gapCard(source.data.report, label),
  ];
}
