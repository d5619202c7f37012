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

/** @param {Sample[]} samples @param {keyof Resources} resource @param {(value: number) => string} format */
function chart(samples, resource, format) {
  if (!samples.length) return empty("No samples", "Nodes measure running tasks every few seconds.");
  const [first, last] = [samples[0], samples[samples.length - 1]];
  const peak = Math.max(...samples.map((sample) => sample[resource]));
  const y = (/** @type {Sample} */ sample) => 99 - (80 * sample[resource]) / (peak || 1);
  const line = `M0 ${y(first)}${samples.map((sample) => `L${100 - (100 * (last.time - sample.time)) / (last.time - first.time || 1)} ${y(sample)}`).join("")}`;
  return h(
    "figure.chart",
    {},
    h("figcaption.spread", {}, h("strong", {}, format(last[resource])), muted(`peak ${format(peak)}`)),
    h(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
      h("path.area", { d: `${line}V100H0z` }),
      h("path.line", { d: line }),
    ),
    h("div.spread", {}, muted(clock(first.time)), muted(clock(last.time))),
  );
}

/** The usage of a node, or the total of `tasks`. @param {string} key @param {string} [node] @param {Task[]} [tasks] */
export function usageCharts(key, node, tasks) {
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
      loaded(history, (samples) => chart(samples, "cpuMillis", cpu)),
    ),
    card(
      "Memory usage",
      loaded(history, (samples) => chart(samples, "memoryBytes", bytes)),
    ),
  );
}
