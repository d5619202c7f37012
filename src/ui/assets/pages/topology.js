// The managers, and the nodes by zone with their tasks.

import { badge, card, code, filter, heading, muted, nodeLink } from "../components/basics.js";
import { empty, loaded } from "../components/states.js";
import { legend, namedTasks, squares } from "../components/tasks.js";
import { managers } from "../data/managers.js";
import { isActive, nodeStatus, severity, taskStatus, zoneOf } from "../data/status.js";
import { objects } from "../data/store.js";
import { groupBy } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { count, natural, taskName } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { noNodes } from "./nodes.js";

/** Up to this many tasks are shown by name. */
const MAX_NAMED = 80;
/** How many nodes are shown before "Show all", shared among the zones. */
const MAX_NODES = 120;

/** @param {ReturnType<typeof managers>[0]} manager */
const managerBox = (manager) =>
  h(
    manager.word === "leader" ? "li.box.leader" : `li.box.${manager.tone}`,
    { key: manager.name, "aria-label": `Manager ${manager.name}` },
    h(
      "div.spread",
      {},
      h("strong", {}, manager.name),
      badge(manager.word === "leader" ? { ...manager, tone: "busy" } : manager),
    ),
    muted(code(manager.apiAddress)),
    h("div.spread", {}, manager.why, muted(manager.binaryVersion)),
  );

/** @param {ClusterNode[]} nodes @param {ReturnType<typeof filter>} search @param {Task[]} [source] */
function zones(nodes, { active, matches }, source) {
  const expanded = retain("expanded zones", () => new Set());
  const tasks = (source ?? []).filter(
    (task) => isActive(task) && (!active || matches(`${taskName(task)} ${task.node ?? ""}`)),
  );
  const byNode = groupBy(tasks, (task) => task.node ?? "");
  const draw = (/** @type {Task[]} */ some) => (tasks.length > MAX_NAMED ? squares(some, 100) : namedTasks(some));
  const rows = nodes
    .filter((node) => byNode.has(node.name) || matches(node.name))
    .map((node) => {
      const [own, status] = [byNode.get(node.name) ?? [], nodeStatus(node)];
      return {
        node,
        own,
        status,
        rank: Math.min(2, severity(status), ...own.map((task) => severity(taskStatus(task)))),
      };
    });
  rows.sort((a, b) => a.rank - b.rank || natural(a.node.name, b.node.name));
  const groups = [...groupBy(rows, ({ node }) => zoneOf(node))].sort(([a], [b]) => natural(a, b));
  const unplaced = byNode.get("");
  const cards = groups.map(([zone, members]) => {
    const shown = expanded.has(zone) ? members : members.slice(0, Math.ceil(MAX_NODES / groups.length));
    const boxes = shown.map(({ node, own, status }) =>
      h(
        `li.box.${status.tone}`,
        { key: node.name },
        h("div.spread", {}, nodeLink(node.name), badge(status)),
        own.length ? draw(own) : source && muted("No tasks"),
      ),
    );
    return card(zone ? `Zone ${zone}` : groups.length > 1 ? "No zone" : "Nodes", h("ul.boxes", {}, boxes), [
      muted(shown.length < members.length && `${shown.length} of `, count(members.length, "node")),
      shown.length < members.length && h("button.button", { onclick: () => expanded.add(zone) }, "Show all"),
    ]);
  });
  return [
    cards.length
      ? h("div.columns", {}, cards)
      : !unplaced && (active ? empty("Nothing matches the filter") : noNodes()),
    unplaced && card("Waiting for a node", h("div.padded", {}, draw(unplaced))),
  ];
}

export function topologyPage() {
  const search = filter("Filter by job or node");
  const tasks = objects("task").data;
  return [
    heading("Topology", { tools: [legend(), search.input] }),
    card("Managers", h("ul.boxes", {}, managers().map(managerBox)), muted("Lag is in Raft log entries")),
    loaded(objects("node"), (nodes) => zones(nodes, search, tasks)),
  ];
}
