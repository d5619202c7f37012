// What applying a job or a stack would change.

import { h } from "../lib/dom.js";
import { count, word } from "../lib/format.js";
import { badge, muted, notice } from "./basics.js";
import { diff } from "./diff.js";

/** @param {string} name @param {Plan} plan */
export function planView(name, plan) {
  /** @type {[number | undefined, string, Tone][]} */
  const counts = [
    [plan.creates, "to create", "good"],
    [plan.replaces, "to replace", "busy"],
    [plan.stops, "to stop", "warn"],
    [plan.keeps, "unchanged", "idle"],
    [plan.unplaced, "without a node", "bad"],
  ];
  const nodes = (plan.nodes ?? []).filter((node) => node.placed);
  return h(
    "div.field.change",
    {},
    h(
      "div.spread",
      {},
      h("h3", {}, name),
      muted(plan.version ? `version ${plan.version} → ${plan.newVersion}` : "new job"),
    ),
    h(
      "div.wrap",
      {},
      counts.map(([n, text, tone]) => n && badge({ word: `${count(n, "task")} ${text}`, tone })),
      nodes.length > 0 &&
        muted(
          "On ",
          nodes.length > 8
            ? count(nodes.length, "node")
            : nodes.map(({ node, placed }) => `${node} (${placed})`).join(", "),
        ),
    ),
    plan.failures?.map((failure) => notice("bad", failure.summary)),
    plan.warnings?.map((warning) => notice("warn", warning)),
    plan.version ? diff(plan.diff) : h("details", {}, h("summary", {}, "All fields"), diff(plan.diff)),
  );
}

/** @type {Record<string, Status>} */
const ACTIONS = {
  unchanged: { word: "unchanged", tone: "idle" },
  create: { word: "to create", tone: "good" },
  update: { word: "to update", tone: "busy" },
  remove: { word: "to remove", tone: "bad" },
  orphan: { word: "not in the file, kept", tone: "warn" },
};

/** @param {StackChange[]} changes */
export const stackPlanView = (changes) =>
  changes.map(({ kind, name, action, plan, warnings = [] }) =>
    plan
      ? planView(name, { ...plan, warnings: [...new Set([...warnings, ...(plan.warnings ?? [])])] })
      : h(
          "div.field.change",
          {},
          h("div.spread", {}, h("span", {}, muted(kind), " ", name), badge(ACTIONS[word(action)])),
          warnings.map((warning) => notice("warn", warning)),
        ),
  );
