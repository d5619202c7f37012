// All quotas, and one namespace's usage by job.

import { badge, card, cli, facts, heading, href, jobLink, meter, notice } from "../components/basics.js";
import { empty, loaded } from "../components/states.js";
import { listing, table } from "../components/table.js";
import { STALE, query } from "../data/api.js";
import { quotaStatus, quotas } from "../data/quotas.js";
import { h } from "../lib/dom.js";
import { bytes, cpu, share } from "../lib/format.js";

/** @type {Record<string, string>} */
const TITLES = { cpu: "CPU", memory: "Memory", tasks: "Tasks", jobs: "Jobs" };

/** @param {Usage} usage @param {string} resource */
function amount({ used, limits }, resource) {
  const format = resource === "cpu" ? cpu : resource === "memory" ? bytes : String;
  const [part, limit] = [Number(used?.[resource] ?? 0), Number(limits?.[resource])];
  if (Number.isNaN(limit)) return format(part);
  const tone = part > limit ? "bad" : part > 0.9 * limit ? "warn" : "busy";
  return h("span.progress", {}, meter(part, limit || 1, tone), share(format(part), format(limit)));
}

/** A column for each resource. @type {(rows: Usage[]) => Column<Usage>[]} */
function resourceColumns(rows) {
  const others = rows.flatMap(({ used, limits }) => Object.keys({ ...used, ...limits })).sort();
  return [...new Set([...Object.keys(TITLES), ...others])].map((resource) => [
    TITLES[resource] ?? resource.replace("device/", ""),
    (row) => amount(row, resource),
    (row) => row.used?.[resource] ?? 0,
  ]);
}

/** @param {Quota} quota */
export const quotaLink = ({ namespace }) => h("a.name", { href: href("quotas", namespace) }, namespace);

export const quotasPage = () => [
  heading("Quotas", { tools: cli("quota", "ls") }),
  listing("Quotas", quotas(), {
    key: (quota) => quota.namespace,
    none: empty(
      "No quotas",
      "A quota limits what the jobs of a namespace may reserve.",
      cli("quota", "set", "default", "--tasks", "100"),
    ),
    columns: [
      ["Namespace", quotaLink, (quota) => quota.namespace],
      ["Status", (quota) => badge(quotaStatus(quota))],
      ...resourceColumns(quotas().data ?? []),
    ],
  }),
];

/** @param {string} namespace */
export const quotaPage = (namespace) =>
  loaded(query("QuotaService/GetQuota", { namespace, ...STALE }), ({ quota, jobs }) => {
    const [status, columns] = [quotaStatus(quota), resourceColumns([quota])];
    return [
      heading(namespace, { about: "Namespace quota", status, tools: cli("quota", "inspect", namespace) }),
      status.why && notice(status.tone, status.why),
      facts(Object.fromEntries(columns.map(([title, cell]) => [title, cell(quota)]))),
      card(
        "Largest jobs",
        jobs
          ? table("Largest jobs", jobs, [
              ["Job", ({ job }) => jobLink({ namespace, name: job })],
              ...columns.filter(([title]) => title !== TITLES.jobs),
            ])
          : empty("No active jobs"),
      ),
    ];
  });
