// What applying a job or a stack would change.

import { h } from "../lib/dom.js";
import { count, word } from "../lib/format.js";
import { badge, disclosure, muted, notice } from "./basics.js";
import { diff, shortDiff } from "./diff.js";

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
    plan.version ? shortDiff(plan.diff) : disclosure("All fields", diff(plan.diff)),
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

/** @param {StackChange} change */
const changeView = ({ kind, name, action, plan, warnings = [] }) =>
  plan
    ? planView(name, { ...plan, warnings: [...new Set([...warnings, ...(plan.warnings ?? [])])] })
    : h(
        "div.field.change",
        {},
        h("div.spread", {}, h("span", {}, muted(kind), " ", name), badge(ACTIONS[word(action)])),
        warnings.map((warning) => notice("warn", warning)),
      );

/** @param {StackChange} change */
export const isUnchanged = ({ action }) => action === "STACK_ACTION_UNCHANGED";

/** What changes, jobs first. The jobs that stay are only named. @param {StackChange[]} changes */
export function stackPlanView(changes) {
  const listed = changes.filter((change) => !isUnchanged(change) || change.warnings);
  const kept = changes.filter((change) => change.kind === "job" && !listed.includes(change));
  const jobsFirst = listed.toSorted((a, b) => Number(b.kind === "job") - Number(a.kind === "job"));
  return [
    listed.length ? jobsFirst.map(changeView) : h("p.change", {}, "No service changes."),
    listed.length > 0 &&
      kept.length > 0 &&
      h("p.muted.change", {}, `Unchanged: ${kept.map(({ name }) => name).join(", ")}`),
  ];
}
