// Stacks: the jobs that share a `stack` name, as those of a Compose project do.

import { badge, cli, heading, href, jobLinks } from "../components/basics.js";
import { jobRows, jobTable, progress } from "../components/jobs.js";
import { empty, loaded, notFound } from "../components/states.js";
import { listing } from "../components/table.js";
import { severity } from "../data/status.js";
import { groupBy, sum } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { fullName, shortName } from "../lib/format.js";
import { serviceTables } from "./services.js";

/** A stack has the status of its worst job. */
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
    data: groups && [...groups.values()].map((rows) => ({ ...stackOf(rows[0]), status: rows[0], rows })),
    error,
  };
}

export const stacksPage = () => [
  heading("Stacks", { about: "Jobs that are deployed together, such as the services of a Compose project." }),
  listing("Stacks", stacks(), {
    key: fullName,
    none: empty("No stacks yet", "Run this in a directory with a Compose file:", cli("compose", "up")),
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
            sum(rows, ({ job }) => job.counts.desired),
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

/** @param {string} namespace @param {string} name */
export const stackPage = (namespace, name) =>
  loaded(stacks(), (all) => {
    const stack = all.find((one) => one.namespace === namespace && one.name === name);
    if (!stack) return notFound(`Stack ${name}`);
    return [
      heading(name, {
        about: `Stack in namespace ${namespace}`,
        status: stack.status,
        tools: cli("compose", "ps", "-p", name, "-n", namespace),
      }),
      jobTable({ data: stack.rows }),
      serviceTables(namespace, (service) => stack.rows.some(({ job }) => job.name === service.name)),
    ];
  });
