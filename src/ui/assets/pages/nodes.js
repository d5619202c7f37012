// All nodes, and one node.

import { drainPlan, nodeActions } from "../actions/node.js";
import { badge, card, chips, cli, facts, heading, meter, nodeLink, notice } from "../components/basics.js";
import { empty, loaded, notFound } from "../components/states.js";
import { listing } from "../components/table.js";
import { taskTable } from "../components/tasks.js";
import { usageCharts } from "../components/usage.js";
import { nodeStatus, severity, zoneOf } from "../data/status.js";
import { listedNodes, objects } from "../data/store.js";
import { h } from "../lib/dom.js";
import { bytes, cpu, natural, share } from "../lib/format.js";

export const noNodes = () =>
  empty(
    "No nodes yet",
    "Jobs wait until a machine joins. This prints the command to run on it:",
    cli("cluster", "token", "create"),
  );

/** @param {ClusterNode} node @param {keyof Resources} resource */
function reservation(node, resource) {
  const [used, total] = [node.reserved, node.allocatable].map((amounts) => Number(amounts?.[resource] ?? 0));
  const format = resource === "cpuMillis" ? cpu : bytes;
  return h(
    "span.progress",
    {},
    meter(used, total, used > 0.9 * total ? "warn" : "busy"),
    share(format(used), format(total)),
  );
}

export function nodesPage() {
  const { data, error } = listedNodes();
  const rank = (/** @type {ClusterNode} */ node) => Math.min(2, severity(nodeStatus(node)));
  return [
    heading("Nodes", { tools: cli("node", "ls") }),
    listing(
      "Nodes",
      { data: data?.toSorted((a, b) => rank(a) - rank(b) || natural(a.name, b.name)), error },
      {
        key: (node) => node.name,
        search: (node) => [nodeStatus(node).word, ...Object.entries(node.labels ?? {}).map((label) => label.join("="))],
        none: noNodes(),
        columns: [
          ["Node", (node) => nodeLink(node.name), (node) => node.name],
          ["Status", (node) => badge(nodeStatus(node)), (node) => severity(nodeStatus(node))],
          ["Zone", zoneOf, zoneOf],
          ["Tasks", (node) => node.tasks ?? 0, (node) => node.tasks ?? 0],
          ["CPU reserved", (node) => reservation(node, "cpuMillis"), (node) => node.reserved?.cpuMillis ?? 0],
          ["Memory reserved", (node) => reservation(node, "memoryBytes"), (node) => node.reserved?.memoryBytes ?? 0],
          ["Version", (node) => node.agentVersion, (node) => node.agentVersion],
        ],
      },
    ),
  ];
}

/** @param {string} name */
export const nodePage = (name) =>
  loaded(listedNodes(), (nodes) => {
    const node = nodes.find((one) => one.name === name);
    if (!node) return notFound(`Node ${name}`);
    const status = nodeStatus(node);
    return [
      heading(name, {
        about: `Node · ${node.os}/${node.arch} · agent ${node.agentVersion}`,
        status,
        tools: nodeActions(node),
      }),
      status.why && notice(status.tone, status.why),
      facts({
        "CPU reserved": reservation(node, "cpuMillis"),
        "Memory reserved": reservation(node, "memoryBytes"),
        Runtimes: Object.keys(node.runtimes ?? {}).join(", "),
        Labels: chips(node.labels),
      }),
      status.word === "draining" && card("Left to drain", drainPlan(name)),
      usageCharts(`node ${name}`, name),
      taskTable(objects("task"), (task) => task.node === name),
    ];
  });
