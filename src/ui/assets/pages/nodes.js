// All nodes, and one node.

import { drainPlan, nodeActions } from "../actions/node.js";
import { badge, card, chips, cli, facts, heading, meter, muted, nodeLink, notice } from "../components/basics.js";
import { empty, loaded, notFound } from "../components/states.js";
import { listing, table } from "../components/table.js";
import { taskLink, taskTable } from "../components/tasks.js";
import { FORMATS, nodeBound, usageCharts } from "../components/usage.js";
import { nodeStatus, severity, zoneOf } from "../data/status.js";
import { listedNodes, someTasks } from "../data/store.js";
import { usages } from "../data/usage.js";
import { groupBy } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { bytes, natural, share } from "../lib/format.js";

export const noNodes = () =>
  empty(
    "No nodes yet",
    "Jobs wait until a machine joins. This prints the command to run on it:",
    cli("cluster", "token", "create"),
  );

/** @param {ClusterNode} node @param {keyof Resources} resource */
const reservation = (node, resource) =>
  gauge(node.reserved?.[resource], node.allocatable?.[resource], FORMATS[resource]);

/** @param {ClusterNode} node @param {NodeUsage | undefined} usage @param {keyof Resources} resource */
const use = (node, usage, resource) => usage && gauge(usage[resource], node.capacity?.[resource], FORMATS[resource]);

/** @param {NodeUsage} [usage] */
const disk = (usage) => usage?.diskCapacityBytes && gauge(usage.diskBytes, usage.diskCapacityBytes, bytes);

/** @param {NodeUsage} [usage] */
const diskCell = (usage) =>
  usage?.diskCapacityBytes && [
    disk(usage),
    h("small.muted", {}, `${bytes(Number(usage.diskCapacityBytes) - Number(usage.diskBytes ?? 0))} unused`),
  ];

/** @param {string | undefined} part @param {string | undefined} whole @param {(value: number) => string} format */
function gauge(part, whole, format) {
  const used = Number(part ?? 0);
  const total = Number(whole ?? 0);
  return h(
    "span.progress.gauge",
    {},
    meter(used, total, used > 0.9 * total ? "warn" : "busy"),
    share(format(used), format(total)),
  );
}

/** @param {ClusterNode} node */
const devicesInUse = ({ devices = [] }) =>
  [...groupBy(devices, (device) => device.kind)]
    .map(([kind, all]) => `${all.filter((device) => device.task).length} of ${all.length} ${kind}`)
    .join(", ");

/** @param {ClusterNode} node */
function devicesCard({ name, devices }) {
  const holder = (/** @type {string} */ id) => {
    const task = someTasks({ node: name }).data?.find((one) => one.id === id);
    return task ? taskLink(task) : id;
  };
  return (
    devices &&
    card(
      "Devices",
      table("Devices", devices, [
        ["Kind", (device) => device.kind],
        ["ID", (device) => device.id],
        ["Model", (device) => device.model],
        ["Used by", (device) => (device.task ? holder(device.task) : muted("free"))],
      ]),
    )
  );
}

export function nodesPage() {
  const { data, error } = listedNodes();
  const rank = (/** @type {ClusterNode} */ node) => Math.min(2, severity(nodeStatus(node)));
  const measured = usages();
  const usageOf = (/** @type {ClusterNode} */ node) => measured?.get(node.name);
  /** @type {(title: string, resource: keyof Resources) => Column<ClusterNode>} */
  const resourceColumn = (title, resource) => [
    title,
    (node) => [
      use(node, usageOf(node), resource) ?? muted("not measured"),
      h("small.muted", {}, `${FORMATS[resource](Number(node.reserved?.[resource] ?? 0))} reserved`),
    ],
    (node) => usageOf(node)?.[resource] ?? 0,
  ];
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
          ["Pool", (node) => node.labels?.["quorate.pool"]],
          ["Tasks", (node) => node.tasks ?? 0, (node) => node.tasks ?? 0],
          resourceColumn("CPU used", "cpuMillis"),
          resourceColumn("Memory used", "memoryBytes"),
          ["Disk used", (node) => diskCell(usageOf(node)), (node) => usageOf(node)?.diskBytes ?? 0],
          ["Devices in use", devicesInUse],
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
    const usage = usages(name)?.get(name);
    return [
      heading(name, {
        about: `Node · ${node.os}/${node.arch} · agent ${node.agentVersion}`,
        status,
        tools: nodeActions(node),
      }),
      status.why && notice(status.tone, status.why),
      facts({
        "CPU used": use(node, usage, "cpuMillis"),
        "Memory used": use(node, usage, "memoryBytes"),
        "Disk used": disk(usage),
        "CPU reserved": reservation(node, "cpuMillis"),
        "Memory reserved": reservation(node, "memoryBytes"),
        Runtimes: Object.keys(node.runtimes ?? {}).join(", "),
        Labels: chips(node.labels),
      }),
      status.word === "draining" && card("Left to drain", drainPlan(name)),
      devicesCard(node),
      usageCharts(`node ${name}`, nodeBound(node), name),
      taskTable(someTasks({ node: name }), (task) => task.node === name),
    ];
  });
