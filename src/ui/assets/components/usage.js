// Measured CPU and memory. Managers keep only the latest sample, so a chart begins with the page.

import { attempt, poll } from "../data/api.js";
import { serviceName } from "../data/stacks.js";
import { isActive } from "../data/status.js";
import { someTasks, tasksOf } from "../data/store.js";
import { usages } from "../data/usage.js";
import { memoize, sum } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { bytes, clock, count, cpu, natural } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { card, meter, muted } from "./basics.js";
import { empty, loaded } from "./states.js";
import { table } from "./table.js";

/** @typedef {{time: number, cpuMillis: number, memoryBytes: number}} Sample */

export const FORMATS = { cpuMillis: cpu, memoryBytes: bytes };

const INTERVAL_MS = 2000;
const HISTORY_MS = 15 * 60_000;

/** The top of a chart that has no limit or reservation to compare with, so that an idle task draws a flat line. */
const LEAST_SCALE = { cpuMillis: 1000, memoryBytes: 256 << 20 };

/** What a subject may use, or else what it has reserved. @typedef {(resource: keyof Resources) => {name: string, amount: number} | undefined} Bound */

/** @param {ClusterNode} node @returns {Bound} */
export const nodeBound = (node) => (resource) => ({ name: "capacity", amount: Number(node.capacity?.[resource] ?? 0) });

/** Those that run as long as their task. @param {Job} [job] */
const lastingContainers = (job) =>
  Object.values(job?.spec.containers ?? {}).filter(({ options }) => (options?.hook ?? "sidecar") === "sidecar");

/** @param {{taskId?: string}} usage */
const taskIdOf = ({ taskId }) => `t${taskId ?? 0}`;

/** @param {Job | undefined} job @param {number} tasks @returns {Bound} */
export const jobBound = (job, tasks) => (resource) => {
  const running = lastingContainers(job);
  const isLimited = running.every((container) => container.limit?.[resource]);
  const amount = tasks * sum(running, (container) => (isLimited ? container.limit : container.reserve)?.[resource]);
  return amount ? { name: isLimited ? "limit" : "reserved", amount } : undefined;
};

/** @param {Sample[]} samples @param {keyof Resources} resource @param {(value: number) => string} format @param {ReturnType<Bound>} bound */
function chart(samples, resource, format, bound) {
  if (!samples.length) return empty("No samples", "Nodes measure running tasks every few seconds.");
  const [first, last] = [samples[0], samples[samples.length - 1]];
  const peak = Math.max(...samples.map((sample) => sample[resource]));
  const base = bound?.amount || LEAST_SCALE[resource];
  const top = base * 2 ** Math.max(0, Math.ceil(Math.log2(peak / base)));
  const x = (/** @type {Sample} */ { time }) => 100 - (100 * (last.time - time)) / (last.time - first.time || 1);
  const y = (/** @type {number} */ amount) => 99 - (98 * amount) / top;
  const line = `M0 ${y(first[resource])}${samples.map((sample) => `L${x(sample)} ${y(sample[resource])}`).join("")}`;
  return h(
    "figure.chart",
    {},
    h("figcaption.spread", {}, h("strong", {}, format(last[resource])), muted(`peak ${format(peak)}`)),
    h(
      "div.spread",
      {},
      muted(top !== bound?.amount && format(top)),
      bound && muted(`┄ ${bound.name} ${format(bound.amount)}`),
    ),
    h(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
      h("path.area", { d: `${line}V100H0z` }),
      h("path.line", { d: line }),
      bound && h("path.bound", { d: `M0 ${y(bound.amount)}H100` }),
    ),
    h("div.spread", {}, muted(clock(first.time)), muted(clock(last.time))),
  );
}

/** The usage of a node, or the total of `tasks`. @param {string} key @param {Bound} bound @param {string} [node] @param {Task[]} [tasks] */
export function usageCharts(key, bound, node, tasks) {
  const current = Object.assign(
    retain(["usage subject", key], () => ({})),
    { node, tasks },
  );
  const history = poll(
    ["usage", key],
    async (signal, /** @type {Sample[]} */ before = []) => {
      const usages = ((await attempt("NodeService/ListUsage", { node: current.node }, signal)).nodes ?? []).flatMap(
        (one) => one.usage ?? [],
      );
      const ids = new Set(current.tasks?.map((task) => task.id));
      /** @type {Resources[]} */
      const parts = current.tasks
        ? usages.flatMap((usage) => usage.tasks ?? []).filter((task) => ids.has(taskIdOf(task)))
        : usages;
      const sample = {
        time: Date.now(),
        cpuMillis: sum(parts, (part) => part.cpuMillis),
        memoryBytes: sum(parts, (part) => part.memoryBytes),
      };
      return [...before.filter(({ time }) => time > sample.time - HISTORY_MS), ...(parts.length ? [sample] : [])];
    },
    INTERVAL_MS,
  );
  return h(
    "div.columns",
    {},
    card(
      "CPU usage",
      loaded(history, (samples) => chart(samples, "cpuMillis", cpu, bound("cpuMillis"))),
    ),
    card(
      "Memory usage",
      loaded(history, (samples) => chart(samples, "memoryBytes", bytes, bound("memoryBytes"))),
    ),
  );
}

const samplesByTask = memoize(
  (/** @type {Map<string, NodeUsage | undefined>} */ nodes) =>
    new Map([...nodes.values()].flatMap((usage) => usage?.tasks ?? []).map((sample) => [taskIdOf(sample), sample])),
);

/** @typedef {{job: Job, tasks: number, samples: Resources[]}} ServiceUsage */

/** @param {string} title @param {keyof Resources} resource @returns {Column<ServiceUsage>[]} */
function resourceColumns(title, resource) {
  const format = FORMATS[resource];
  const used = (/** @type {ServiceUsage} */ { samples }) => sum(samples, (sample) => sample[resource]);
  const reserved = (/** @type {ServiceUsage} */ { job, tasks }) =>
    tasks * sum(lastingContainers(job), ({ reserve }) => reserve?.[resource]);
  const measurement = (/** @type {ServiceUsage} */ row) => [
    h(
      "span.progress.gauge",
      {},
      reserved(row) > 0 && meter(used(row), reserved(row), used(row) > reserved(row) ? "warn" : "busy"),
      format(used(row)),
    ),
    row.samples.length < row.tasks &&
      h("small.muted", {}, `${count(row.tasks - row.samples.length, "task")} not measured`),
  ];
  return [
    [`${title} used`, (row) => (row.samples.length ? measurement(row) : muted("not measured")), used],
    [`${title} reserved`, (row) => (reserved(row) ? format(reserved(row)) : muted("none")), reserved],
  ];
}

/** What the placed tasks of each job use, beside what they reserve. @param {string} namespace @param {Job[]} jobs */
export function resourceCard(namespace, jobs) {
  const nodes = usages();
  const samples = nodes && samplesByTask(nodes);
  const tasks = someTasks({ namespace });
  const rows = jobs
    .map((job) => {
      const placed = tasksOf(tasks, job).filter((task) => task.node && isActive(task));
      return { job, tasks: placed.length, samples: placed.flatMap(({ id }) => samples?.get(id) ?? []) };
    })
    .filter((row) => row.tasks > 0)
    .sort((a, b) => natural(a.job.name, b.job.name));
  /** @type {Column<ServiceUsage>[]} */
  const columns = [
    ["Service", ({ job }) => serviceName(job)],
    ["Tasks", (row) => row.tasks],
    ...resourceColumns("CPU", "cpuMillis"),
    ...resourceColumns("Memory", "memoryBytes"),
  ];
  return card(
    "CPU and memory",
    rows.length ? table("Usage of each service", rows, columns, { key: ({ job }) => job.name }) : empty("Nothing runs"),
  );
}
