// The first tab of a stack: what is wrong and what to do about it, what is deployed, and each service.

import { remedy } from "../actions/remedies.js";
import { ago, badge, card, code, disclosure, facts, href, muted } from "../components/basics.js";
import { progress } from "../components/jobs.js";
import { commitView, repositoryName, sourceStatus } from "../components/sources.js";
import { shown, stackHref } from "../components/stacks.js";
import { table } from "../components/table.js";
import { readLogs } from "../data/logs.js";
import { can } from "../data/session.js";
import { listRevisions } from "../data/stacks.js";
import { failingTask, status } from "../data/status.js";
import { someTasks, tasksOf } from "../data/store.js";
import { h } from "../lib/dom.js";
import { count, roundDelays } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { sourceNotice } from "./sources.js";

/** @import {LogSource} from "../data/logs.js" */

const MAX_OPEN_CONDITIONS = 5;
const MAX_OUTPUTS = 3;
const OUTPUT_LINES = 5;
/** The reasons that a container's own output may explain. */
const FAILURES = ["crash-loop", "restarting", "unhealthy", "exited", "deployment-failed", "rolled-back"];

/** Where to read why a service fails, unless none of its containers has run. @param {Stack} stack @param {Condition} condition @returns {LogSource | undefined} */
function failureLog({ namespace, services = [] }, { kind, reason = "", service: name }) {
  const service = services.find((one) => one.name === name);
  const isFailure = ["tasks", "deployment"].includes(kind) && FAILURES.includes(reason);
  if (!service || !isFailure || !can("read", "log", namespace)) return undefined;
  const tasks = tasksOf(someTasks({ namespace }), { namespace, name: service.job });
  // The task of a crash loop looks healthy during each of its short runs.
  const task =
    tasks.find(({ id }) => id === service.task) ?? failingTask(tasks) ?? tasks.find(({ restarts }) => restarts);
  if (!task || task.couldNotStart) return undefined;
  return { request: { task: task.id, container: service.container }, service: service.name };
}

/** The last lines of the first failing services, by condition. @param {Stack} stack */
function failureOutputs(stack) {
  const failing = (stack.conditions ?? []).flatMap((condition) => {
    const log = failureLog(stack, condition);
    return log ? { condition, log } : [];
  });
  const followed = failing.slice(0, MAX_OUTPUTS);
  const logs = [...new Map(followed.map(({ log }) => [log.service, log])).values()];
  const entries = retain(["failure outputs", logs], (signal) => readLogs(logs, signal)).data ?? [];
  const linesOf = (/** @type {LogSource} */ log) =>
    entries.filter((entry) => entry.service === log.service).slice(-OUTPUT_LINES);
  return new Map(followed.map(({ condition, log }) => [condition, linesOf(log).map(({ text }) => text)]));
}

/** @param {Stack} stack @param {Job[]} jobs @param {Source | undefined} source */
function conditionCard(stack, jobs, source) {
  const { conditions, omittedConditions } = stack;
  if (!conditions) return undefined;
  const outputs = failureOutputs(stack);
  const row = (/** @type {Condition} */ condition) => {
    const { buttons, advice } = remedy(condition, { stack, jobs, source });
    const lines = outputs.get(condition) ?? [];
    return h(
      "li.condition",
      {},
      h("div.wrap", {}, badge(shown(condition.severity)), h("strong", {}, condition.subject)),
      h("p", {}, roundDelays(condition.message), advice && [h("br"), muted(advice)]),
      lines.length > 0 && h("pre.output", { "aria-label": `Last output of ${condition.service}` }, lines.join("\n")),
      h("div.wrap.remedies", {}, buttons),
    );
  };
  // A crash comes before the failures that it causes in other services.
  const ordered = [...outputs.keys(), ...conditions.filter((condition) => !outputs.has(condition))];
  const further = ordered.slice(MAX_OPEN_CONDITIONS);
  return h(
    "section.card",
    { "aria-label": "Conditions" },
    h("ul", {}, ordered.slice(0, MAX_OPEN_CONDITIONS).map(row)),
    further.length > 0 && h("footer", {}, disclosure(`${further.length} more`, h("ul", {}, further.map(row)))),
    omittedConditions && h("footer.muted", {}, `${count(omittedConditions, "further condition")} not shown`),
  );
}

/** @param {Stack} stack @param {Source} [source] */
function deployedFacts(stack, source) {
  const revision = listRevisions(stack).data?.[0];
  if (!revision && !source) return undefined;
  return facts({
    Revision: revision && h("a", { href: stackHref(stack, "history") }, revision.number),
    Deployed: revision && [ago(revision.createTime), ` by ${revision.author}`],
    Source:
      source &&
      h(
        "span.wrap",
        { role: "group", "aria-label": "Source" },
        h("a.breakable", { href: stackHref(stack, "source") }, repositoryName(source)),
        badge(sourceStatus(source)),
      ),
    Commit: commitView(revision?.commit ?? source?.deployedCommit, source),
  });
}

/** A service that has begun to crash still has the verdict "started". @type {Record<string, Status>} */
const BY_REASON = {
  restarting: status("restarting", "bad"),
  "crash-loop": status("crashing", "bad"),
  "cannot-start": status("cannot start", "bad"),
  unhealthy: status("unhealthy", "bad"),
  "rolled-back": status("rolled back", "warn"),
};

/** @param {StackService} service */
const serviceStatus = ({ verdict, reason = "" }) => BY_REASON[reason] ?? shown(verdict);

/** @param {Stack} stack */
function serviceCard(stack) {
  const { namespace, services, conditions = [] } = stack;
  const replicas = (/** @type {StackService} */ { verdict, counts: { ready = 0, desired = 0 } = {} }) =>
    desired > 0 && shown(verdict).word !== "completed" ? progress(ready, desired, "ready", shown(verdict).tone) : "";
  const isExplained = (/** @type {StackService} */ { name, verdict }) =>
    shown(verdict).word === "healthy" || conditions.some(({ service }) => service === name);
  /** @type {Column<StackService>[]} */
  const columns = [
    ["Service", ({ name, job }) => h("a.name", { href: href("jobs", namespace, job) }, name)],
    ["Status", (service) => badge(serviceStatus(service))],
    ["Replicas", replicas],
    ["Image or program", ({ image = "" }) => h("span.clip.wide", { title: image }, code(image.split("@")[0]))],
    ["Details", (service) => (isExplained(service) ? "" : roundDelays(service.message))],
    ["Output", ({ job }) => h("a.nowrap", { href: stackHref(stack, "logs", job) }, "Logs")],
  ];
  return (
    services &&
    card(
      "Services",
      table("Status of each service", services, columns, { key: ({ job, container }) => `${job}/${container}` }),
    )
  );
}

/** @param {Stack} stack @param {Job[]} jobs @param {Source} [source] */
export function summary(stack, jobs, source) {
  const deployLogLink = h("a.button", { href: stackHref(stack, "source") }, "Deploy log");
  return [
    source && sourceStatus(source).tone !== "good" && sourceNotice(source, deployLogLink),
    conditionCard(stack, jobs, source),
    deployedFacts(stack, source),
    serviceCard(stack),
  ];
}
