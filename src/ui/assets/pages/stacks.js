// Stacks: the jobs that share a `stack` name, as those of a Compose project do.

import { stackActions } from "../actions/stack.js";
import { badge, bind, cli, heading, href, jobLink, jobLinks, notice, select } from "../components/basics.js";
import { jobRows, jobTable, progress, submitLink } from "../components/jobs.js";
import { logCard } from "../components/logs.js";
import { empty, loaded, notFound } from "../components/states.js";
import { listing } from "../components/table.js";
import { isOneOff, serviceName } from "../data/stacks.js";
import { isTemplate, severity } from "../data/status.js";
import { groupBy, sum } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { fullName, natural, shortName } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { serviceTables } from "./services.js";
import { listVolumes, volumeTable } from "./volumes.js";

/** Each job needs a stream of its own. */
const MAX_FOLLOWED_JOBS = 30;

/** A stack has the status of its worst job, apart from one-off commands. */
function stacks() {
  const { data, error } = jobRows();
  const stackOf = (/** @type {{job: Job}} */ { job }) => ({
    namespace: job.namespace,
    name: job.spec.jobOptions?.stack ?? "",
  });
  const groups =
    data &&
    groupBy(
      data.filter((row) => stackOf(row).name),
      (row) => fullName(stackOf(row)),
    );
  return {
    data:
      groups &&
      [...groups.values()].map((rows) => ({
        ...stackOf(rows[0]),
        status: rows.find(({ job }) => !isOneOff(job)) ?? rows[0],
        rows,
      })),
    error,
  };
}

export const stacksPage = () => [
  heading("Stacks", {
    about: "Jobs that are deployed together, such as the services of a Compose project.",
    tools: submitLink(),
  }),
  listing("Stacks", stacks(), {
    key: fullName,
    none: empty("No stacks yet", "Submit a Compose file here, or run this in its directory:", cli("compose", "up")),
    columns: [
      [
        "Stack",
        (stack) => h("a.name", { href: href("stacks", stack.namespace, stack.name) }, shortName(stack)),
        shortName,
      ],
      ["Status", ({ status }) => badge(status), ({ status }) => severity(status)],
      [
        "Tasks",
        ({ rows, status }) =>
          progress(
            sum(rows, ({ job }) => job.counts.ready),
            sum(rows, ({ job, word }) => (word === "exited" ? 0 : job.counts.desired)),
            "ready",
            status.tone,
          ),
      ],
      [
        "Jobs",
        ({ namespace, rows }) =>
          jobLinks(
            namespace,
            rows.map(({ job }) => job.name),
          ),
      ],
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

/** @param {string} namespace @param {string} name */
export const stackPage = (namespace, name) =>
  loaded(stacks(), (all) => {
    const stack = all.find((one) => one.namespace === namespace && one.name === name);
    if (!stack) return notFound(`Stack ${name}`);
    const jobs = stack.rows.map(({ job }) => job);
    const { services, routes, hasRoutes } = serviceTables(namespace, (service) =>
      jobs.some((job) => job.name === service.name),
    );
    const volumes = listVolumes({ namespace, stack: name });
    const { why, job, tone } = stack.status;
    return [
      heading(name, {
        about: `Stack in namespace ${namespace}`,
        status: stack.status,
        tools: stackActions({ namespace, name }, stack.rows),
      }),
      why && notice(tone, h("span", {}, jobLink(job), ": ", why)),
      hasRoutes && routes,
      jobTable({ data: stack.rows }),
      mergedLogs(stack, jobs),
      Boolean(volumes.data?.length) && volumeTable(volumes),
      services,
    ];
  });
