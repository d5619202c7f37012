// Quorum and capacity, and what is failing and why.

import { approve } from "../actions/source.js";
import { ago, badge, card, cli, heading, href, jobLink, meter, muted, nodeLink } from "../components/basics.js";
import { jobProgress, jobRows, noJobs, stackLink, submitLink } from "../components/jobs.js";
import { sourceStatus } from "../components/sources.js";
import { shown, stackPageLink, worstCondition } from "../components/stacks.js";
import { loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { clusterState } from "../data/connection.js";
import { distinctConditions, gatewayRoutes } from "../data/gateway.js";
import { managers, replication } from "../data/managers.js";
import { quotaStatus, quotas } from "../data/quotas.js";
import { namespace } from "../data/session.js";
import { listSources } from "../data/sources.js";
import { listStacks, serviceName, stackOf } from "../data/stacks.js";
import { activeCount, nodeStatus, severity } from "../data/status.js";
import { jobVerdicts, listedNodes, objects } from "../data/store.js";
import { usages } from "../data/usage.js";
import { sum } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { bytes, count, cpu, firstLine, fullName, share } from "../lib/format.js";
import { noNodes } from "./nodes.js";
import { quotaLink } from "./quotas.js";

/** @type {(label: string, page: string, value: string, detail: Child, bar: Child) => Child} */
const tile = (label, page, value, detail, bar) =>
  h("a.card.tile", { href: href(page) }, muted(label), h("strong", {}, value), bar, muted(detail));

function quorumTile() {
  const voters = managers().filter((manager) => manager.voter);
  const up = voters.filter((manager) => manager.tone === "good").length;
  const needed = Math.floor(voters.length / 2) + 1;
  const requirement = `needs ${needed} of ${count(voters.length, "voter")}`;
  if (clusterState() !== "live" || voters.some((manager) => manager.tone === "idle")) {
    const value = { live: "Held", electing: "Electing", "no-quorum": "Lost", offline: "Unknown" }[clusterState()];
    return tile("Quorum", "topology", value, requirement, meter(1, 1, value === "Lost" ? "bad" : "idle"));
  }
  // Only the leader knows of stalled voters and blocked links.
  const tolerance = Math.min(up - needed, replication()?.failureTolerance ?? Infinity);
  const degraded = up < voters.length || tolerance < up - needed;
  return tile(
    "Quorum",
    "topology",
    `${up} of ${voters.length}`,
    tolerance > 0 ? `tolerates ${count(tolerance, "failure")}` : "tolerates no failure",
    meter(up, voters.length, degraded ? "warn" : "good"),
  );
}

/** @type {<T>(label: string, page: string, items: T[] | undefined, all: (item: T) => number, good: (item: T) => number | undefined) => Child} */
function readyTile(label, page, items, all, good) {
  if (!items) return tile(label, page, "–", "", meter(0, 1, "idle"));
  const [total, ready] = [sum(items, all), sum(items, good)];
  const missing = total - ready;
  return tile(
    label,
    page,
    total.toLocaleString("en"),
    missing ? `${ready} ready, ${missing} not` : ready ? "all ready" : "none yet",
    meter(ready, total, missing ? "warn" : "good"),
  );
}

/** What is in use, or what is reserved until nodes have measured that. @param {string} name @param {keyof Resources} resource @param {(value: number) => string} format */
function loadTile(name, resource, format) {
  const nodes = listedNodes().data?.filter((node) => node.status === "NODE_STATUS_READY") ?? [];
  const byNode = usages();
  const measured = nodes.filter((node) => byNode?.get(node.name));
  const reserved = sum(nodes, (node) => node.reserved?.[resource]);
  const isMeasured = measured.length > 0;
  const amount = isMeasured ? sum(measured, (node) => byNode?.get(node.name)?.[resource]) : reserved;
  const total = isMeasured
    ? sum(measured, (node) => node.capacity?.[resource])
    : sum(nodes, (node) => node.allocatable?.[resource]);
  return tile(
    `${name} ${isMeasured ? "in use" : "reserved"}`,
    "nodes",
    total ? `${Math.round((100 * amount) / total)}%` : "–",
    total ? [share(format(amount), format(total)), isMeasured && [h("br"), `${format(reserved)} reserved`]] : "",
    meter(amount, total, amount > 0.9 * total ? "warn" : "busy"),
  );
}

function siteProblems() {
  const gateway = gatewayRoutes(namespace(), true).data ?? {};
  return distinctConditions([...(gateway.routes ?? []), gateway]).map((condition) => ({
    ...shown(condition.severity),
    why: condition.message,
    kind: "gateway",
    name: `${condition.subject} ${condition.message}`,
    link: h("a.name", { href: href("services") }, condition.subject),
  }));
}

/** @param {ReturnType<typeof jobRows>} jobs */
function attention(jobs) {
  const nodes = listedNodes().data;
  const troubled = (jobs.data ?? []).filter((row) => severity(row) < 2);
  const services = new Set(troubled.map(({ job }) => `${job.namespace}/${stackOf(job)} ${serviceName(job)}`));
  const isToldByJob = (/** @type {Stack} */ stack) =>
    stack.conditions?.every(({ service }) => services.has(`${fullName(stack)} ${service}`));
  const problems = [
    ...managers()
      .filter((manager) => manager.tone === "bad")
      .map((manager) => ({ ...manager, kind: "manager", link: h("a.name", { href: href("topology") }, manager.name) })),
    ...(nodes ?? []).map((node) => ({ ...nodeStatus(node), kind: "node", name: node.name, link: nodeLink(node.name) })),
    ...(listStacks().data ?? [])
      .filter((stack) => !isToldByJob(stack))
      .map((stack) => ({
        ...shown(stack.health),
        why: worstCondition(stack),
        kind: "stack",
        name: fullName(stack),
        link: stackPageLink(stack),
      })),
    ...(listSources().data ?? []).map((source) => ({
      ...sourceStatus(source),
      why: source.approval
        ? h("div.spread", {}, source.approval.dangers?.[0].message, approve(source))
        : firstLine(source.message),
      kind: "source",
      name: fullName(source),
      link: stackPageLink(source),
    })),
    ...siteProblems(),
    ...troubled.map((row) => ({
      ...row,
      kind: stackOf(row.job) ? ["in stack ", stackLink(row.job)] : "job",
      name: fullName(row.job),
      link: jobLink(row.job),
    })),
    ...(quotas().data ?? []).map((quota) => ({
      ...quotaStatus(quota),
      kind: "quota",
      name: quota.namespace,
      link: quotaLink(quota),
    })),
  ]
    .filter((one) => severity(one) < 2)
    .sort((a, b) => severity(a) - severity(b));
  if (problems.length) {
    return table(
      "Problems",
      problems,
      [
        ["What", (one) => h("span.nowrap", {}, one.link, " ", muted(one.kind))],
        ["Status", badge],
        ["Why", (one) => one.why],
      ],
      { key: (one) => `${one.kind} ${one.name}`, pageSize: 8 },
    );
  }
  if (nodes?.length === 0) return noNodes();
  return loaded(jobs.data ? jobVerdicts() : { error: jobs.error }, () =>
    h(
      "p.padded.wrap",
      {},
      clusterState() === "live"
        ? [badge({ word: "all clear", tone: "good" }), "No manager, node, stack or job is failing."]
        : "Failures are not detected without a leader.",
    ),
  );
}

export function overviewPage() {
  const jobs = jobRows();
  const recent = loaded(jobs, (rows) =>
    rows.length
      ? table(
          "Recent changes",
          rows.toSorted((a, b) => Date.parse(b.job.updateTime) - Date.parse(a.job.updateTime)).slice(0, 6),
          [
            ["Job", ({ job }) => jobLink(job)],
            ["Status", badge],
            ["Tasks", jobProgress],
            ["Version", ({ job }) => job.version],
            ["By", ({ job }) => job.editedBy],
            ["Changed", ({ job }) => ago(job.updateTime)],
          ],
          { key: ({ job }) => fullName(job) },
        )
      : noJobs(),
  );
  return [
    heading("Overview", { tools: [cli("status"), submitLink()] }),
    h(
      "div.tiles",
      {},
      quorumTile(),
      readyTile(
        "Nodes",
        "nodes",
        objects("node").data,
        () => 1,
        (node) => Number(node.status === "NODE_STATUS_READY"),
      ),
      readyTile("Tasks", "tasks", objects("job").data, activeCount, (job) => job.counts.ready),
      loadTile("CPU", "cpuMillis", cpu),
      loadTile("Memory", "memoryBytes", bytes),
    ),
    card("Needs attention", attention(jobs)),
    card("Recent changes", recent, h("a", { href: href("jobs") }, "All jobs")),
  ];
}
