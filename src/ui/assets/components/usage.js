// Charts of measured CPU and memory. Managers keep only the latest sample, so the history begins with the page.

import { attempt, poll } from "../data/api.js";
import { sum } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { bytes, clock, cpu } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { card, muted } from "./basics.js";
import { empty, loaded } from "./states.js";

/** @typedef {{time: number, cpuMillis: number, memoryBytes: number}} Sample */

const INTERVAL_MS = 2000;
const HISTORY_MS = 15 * 60_000;

/** The top of a chart that has no limit or reservation to compare with, so that an idle task draws a flat line. */
const LEAST_SCALE = { cpuMillis: 1000, memoryBytes: 256 << 20 };

/** What a subject may use, or else what it has reserved. @typedef {(resource: keyof Resources) => {name: string, amount: number} | undefined} Bound */

/** @param {ClusterNode} node @returns {Bound} */
export const nodeBound = (node) => (resource) => ({ name: "capacity", amount: Number(node.capacity?.[resource] ?? 0) });

/** @param {Job | undefined} job @param {number} tasks @returns {Bound} */
export const jobBound = (job, tasks) => (resource) => {
  const running = Object.values(job?.spec.containers ?? {}).filter(
    ({ options }) => (options?.hook ?? "sidecar") === "sidecar",
  );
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
        ? usages.flatMap((usage) => usage.tasks ?? []).filter((task) => ids.has(`t${task.taskId ?? 0}`))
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
