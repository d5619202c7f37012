// Stacks: the jobs that share a `stack` name, as those of a Compose project do.

import { stackBackups } from "../actions/backups.js";
import { rollBack, stackActions } from "../actions/stack.js";
import { ago, badge, bind, card, cli, heading, select } from "../components/basics.js";
import { submitLink } from "../components/jobs.js";
import { logCard } from "../components/logs.js";
import { differencesCard, filesCard } from "../components/revisions.js";
import { commitView, deployLog } from "../components/sources.js";
import {
  conditionCard,
  operationNotices,
  shown,
  stackPageLink,
  verdictCard,
  worstCondition,
} from "../components/stacks.js";
import { empty, loaded, notFound } from "../components/states.js";
import { survivalCards } from "../components/survival.js";
import { listing, table } from "../components/table.js";
import { resourceCard } from "../components/usage.js";
import { getSource } from "../data/sources.js";
import { getStack, isOneOff, listStacks, revisionsOf, serviceName } from "../data/stacks.js";
import { isTemplate, severity, status } from "../data/status.js";
import { objects } from "../data/store.js";
import { checkStack } from "../data/survival.js";
import { fullName, natural, shortName, word } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { serviceTables } from "./services.js";
import { sourceCard } from "./sources.js";
import { listVolumes, volumeTable } from "./volumes.js";

/** Each job needs a stream of its own. */
const MAX_FOLLOWED_JOBS = 30;

export const stacksPage = () => [
  heading("Stacks", {
    about: "Jobs that are deployed together, such as the services of a Compose project.",
    tools: submitLink(),
  }),
  listing("Stacks", listStacks(), {
    key: fullName,
    none: empty("No stacks yet", "Submit a Compose file here, or run this in its directory:", cli("compose", "up")),
    columns: [
      ["Stack", stackPageLink, shortName],
      ["Status", ({ health }) => badge(shown(health)), ({ health }) => severity(shown(health))],
      [
        "Services",
        ({ serviceCounts = {} }) =>
          Object.entries(serviceCounts)
            .map(([state, count]) => `${count} ${state}`)
            .join(", "),
      ],
      ["Revision", ({ revision }) => revision],
      ["Why", worstCondition],
    ],
  }),
];

/** @param {Named} stack @param {Job[]} jobs */
function mergedLogs({ namespace, name }, jobs) {
  const state = retain(["stack logs", namespace, name], () => ({ job: "" }));
  const named = jobs.filter((job) => !isTemplate(job) && !isOneOff(job)).sort((a, b) => natural(a.name, b.name));
  const selected = named.filter((job) => job.name === state.job);
  const followed = (selected.length ? selected : named).slice(0, MAX_FOLLOWED_JOBS);
  const all = named.length > MAX_FOLLOWED_JOBS ? `The first ${MAX_FOLLOWED_JOBS} services` : "All services";
  return (
    named.length > 0 &&
    logCard(
      "Logs",
      followed.map((job) => ({ request: { namespace, job: job.name }, service: serviceName(job) })),
      [
        cli("compose", "-p", name, "-n", namespace, "logs", "-f", ...selected.map(serviceName)),
        select("Service", bind(state, "job"), [
          ["", all],
          ...named.map((job) => /** @type {[string, string]} */ ([job.name, serviceName(job)])),
        ]),
      ],
    )
  );
}

/** @param {Named} stack @param {StackRevision[]} revisions @param {Source} [source] */
function historyCard(stack, revisions, source) {
  /** @type {Column<StackRevision>[]} */
  const columns = [
    ["Revision", ({ number }) => number],
    ["Change", ({ cause, restores }) => (restores ? `rollback to ${restores}` : word(cause, 3))],
    ["Commit", ({ commit }) => commitView(commit, source)],
    ["Jobs", ({ changedJobs }) => changedJobs?.join(", ")],
    ["Was healthy", ({ healthy }) => (healthy ? "yes" : "no")],
    ["By", ({ author }) => author],
    ["When", ({ createTime }) => ago(createTime)],
    ["In use", ({ current, number }) => (current ? badge(status("current", "idle")) : rollBack(stack, number))],
  ];
  return (
    revisions.length > 0 &&
    card("History", table("Revisions", revisions, columns, { key: ({ number }) => String(number) }))
  );
}

/** @param {string} namespace @param {string} name */
export function stackPage(namespace, name) {
  const response = getStack({ namespace, name });
  if (response.error?.code === "not_found") return notFound(`Stack ${name}`);
  return loaded(response, ({ stack }) => {
    const jobs = (objects("job").data ?? []).filter(
      (job) => job.namespace === namespace && job.spec.jobOptions?.stack === name,
    );
    const { services, routes, hasRoutes } = serviceTables(namespace, (service) =>
      jobs.some((job) => job.name === service.name),
    );
    const source = getSource(stack).data;
    const revisions = revisionsOf(stack);
    const volumes = listVolumes({ namespace, stack: name });
    return [
      heading(name, {
        about: `Stack in namespace ${namespace}`,
        status: shown(stack.health),
        tools: stackActions(stack, jobs),
      }),
      operationNotices(stack),
      conditionCard(stack),
      source && sourceCard(source),
      hasRoutes && routes,
      verdictCard(stack),
      resourceCard(namespace, jobs),
      survivalCards(checkStack(stack), ({ service }) => service, cli("compose", "-p", name, "-n", namespace, "check")),
      mergedLogs(stack, jobs),
      source && deployLog(source),
      historyCard(stack, revisions, source),
      revisions.length > 1 && differencesCard(stack, revisions, jobs),
      revisions.length > 0 && filesCard(stack, revisions),
      Boolean(volumes.data?.length) && volumeTable(volumes),
      stackBackups(stack),
      services,
    ];
  });
}
