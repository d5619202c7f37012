// Maintenance of a node.

import { badge, bind, field, select } from "../components/basics.js";
import { action } from "../components/dialog.js";
import { loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { STALE, query } from "../data/api.js";
import { h } from "../lib/dom.js";
import { duration, taskName, word } from "../lib/format.js";

/** What a drain does, or has left to do, with each task. @param {string} name */
export const drainPlan = (name) =>
  loaded(
    query("NodeService/PlanDrain", { name, ...STALE }),
    ({ tasks }) =>
      tasks &&
      table(
        "Drain plan",
        tasks,
        [
          ["Task", taskName],
          [
            "Action",
            (task) => badge({ word: word(task.action), tone: word(task.action) === "blocked" ? "bad" : "idle" }),
          ],
          ["Detail", (task) => task.detail ?? (task.targetNode && `to ${task.targetNode}`)],
        ],
        { pageSize: 6 },
      ),
  );

/** @param {string} name */
const drain = (name) =>
  action("Drain", ["write", "node"], (input) => {
    const seconds = Number((input.deadline ??= "3600"));
    return {
      title: `Drain ${name}`,
      body: [
        h("p", {}, "Moves the node's tasks within their disruption budgets, and places no new ones on it."),
        h("div", {}, drainPlan(name)),
        field(
          "Stop the remaining tasks after",
          select("Deadline", bind(input, "deadline"), [
            ["600", "10 minutes"],
            ["3600", "1 hour"],
            ["43200", "12 hours"],
          ]),
        ),
      ],
      command: ["node", "drain", name, "--deadline", duration(seconds)],
      method: "NodeService/DrainNode",
      request: { name, deadline: `${seconds}s` },
      danger: true,
    };
  });

/** @param {ClusterNode} node */
export function nodeActions(node) {
  const { name } = node;
  /** @type {(label: string, method: Method, cancel: boolean, body: string) => Child} */
  const simple = (label, method, cancel, body) =>
    action(label, ["write", "node"], () => ({
      title: `${label} ${name}`,
      body,
      command: ["node", label.toLowerCase(), name],
      method,
      request: { name, cancel },
    }));
  if (node.drain)
    return simple(
      "Undrain",
      "NodeService/DrainNode",
      true,
      "Ends the drain. Tasks that have moved stay where they are.",
    );
  return [
    node.eligible
      ? simple("Cordon", "NodeService/CordonNode", false, "Places no new tasks on the node. Its tasks keep running.")
      : simple("Uncordon", "NodeService/CordonNode", true, "Lets the node take new tasks again."),
    drain(name),
  ];
}
