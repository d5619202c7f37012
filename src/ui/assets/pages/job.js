// One job: its deployment, and tabs for the rest.

import { deploymentActions, jobActions } from "../actions/job.js";
import {
  ago,
  badge,
  card,
  chips,
  cli,
  code,
  facts,
  heading,
  href,
  meter,
  muted,
  notice,
} from "../components/basics.js";
import { imageOf, jobProgress, stackLink } from "../components/jobs.js";
import { logs } from "../components/logs.js";
import { loaded, notFound } from "../components/states.js";
import { squares, taskEvents, taskTable } from "../components/tasks.js";
import { usageCharts } from "../components/usage.js";
import { STALE, query } from "../data/api.js";
import { deploymentReason, deploymentStatus, isActive, jobStatus, jobType } from "../data/status.js";
import { objects, taskIndex } from "../data/store.js";
import { groupBy } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { fullName, natural } from "../lib/format.js";
import { versions } from "./job-versions.js";

/** @type {Record<string, (job: Job, tasks: Task[]) => Child>} */
const TABS = {
  Summary: (job) => taskTable(objects("task"), (task) => task.job === job.name && task.namespace === job.namespace),
  Logs: (job, tasks) =>
    logs(
      { namespace: job.namespace, job: job.name, includeEnded: !tasks.some(isActive) },
      fullName(job),
      Object.keys(job.spec.containers),
    ),
  Events: (_, tasks) => loaded(objects("task"), () => taskEvents(tasks)),
  Usage: (job, tasks) => usageCharts(fullName(job), undefined, tasks),
  Versions: versions,
  Spec: (job) =>
    card("Spec", h("pre.padded", {}, JSON.stringify(job.spec, null, 2)), cli("job", "inspect", fullName(job))),
};

/** @param {Job} job @param {Deployment} deployment @param {Task[]} tasks */
function deploymentCard(job, deployment, tasks) {
  const { version, rollbackOf, healthy = 0, desired = 0, failedTask } = deployment;
  const reason = deploymentReason(deployment);
  const status = deploymentStatus(deployment);
  const byVersion = [...groupBy(tasks.filter(isActive), (task) => `${task.jobVersion}`)].sort(([a], [b]) =>
    natural(b, a),
  );
  return card(
    "Deployment",
    h(
      "div.padded.stack",
      {},
      h(
        "div.spread",
        {},
        h(
          "span.wrap",
          {},
          h("strong", {}, `Version ${version}`),
          badge(status),
          rollbackOf && muted(`rolls back version ${rollbackOf}`),
        ),
        status.tone === "good" ? ago(deployment.updateTime) : muted(`${healthy} of ${desired} healthy`),
      ),
      status.tone !== "good" && meter(healthy, desired, status.tone),
      reason &&
        h(
          "p",
          {},
          reason,
          " ",
          failedTask && h("a", { href: href("tasks", job.namespace, failedTask) }, "Show the task"),
        ),
      h(
        "div.by-version",
        {},
        byVersion.map(([number, some]) => [muted(`Tasks of version ${number}`), squares(some, 200)]),
      ),
    ),
    deploymentActions(job, deployment),
  );
}

/** @param {string} namespace @param {string} name */
export const jobPage = (namespace, name, tab = "") =>
  loaded(objects("job"), (jobs) => {
    const job = jobs.find((one) => one.namespace === namespace && one.name === name);
    if (!job) return notFound(`Job ${name}`);
    const tasks = taskIndex()(job);
    const status = jobStatus(job, tasks);
    const current = Object.keys(TABS).find((title) => title.toLowerCase() === tab) ?? "Summary";
    // Watches do not carry this.
    const waitingFor =
      job.spec.jobOptions?.dependsOn && query("JobService/GetJob", { namespace, name, ...STALE }).data?.job.waitingFor;
    return [
      heading(name, { about: `Job in namespace ${namespace}`, status, tools: jobActions(job) }),
      status.why !== deploymentReason(job.deployment) && status.why && notice(status.tone, status.why),
      waitingFor && notice("busy", `Waiting for ${waitingFor.join(", ")}`),
      h(
        "nav.tabs",
        { "aria-label": "Job" },
        Object.keys(TABS).map((title) =>
          h(
            "a",
            { href: href("jobs", namespace, name, title.toLowerCase()), "aria-current": title === current && "page" },
            title,
          ),
        ),
      ),
      current === "Summary" &&
        facts({
          Tasks: jobProgress({ job, ...status }),
          Type: jobType(job),
          Version: job.version,
          Runs: code(imageOf(job)),
          Stack: stackLink(job),
          Labels: chips(job.spec.labels),
        }),
      (current === "Summary" || current === "Versions") &&
        job.status === "JOB_STATUS_ACTIVE" &&
        job.deployment &&
        deploymentCard(job, job.deployment, tasks),
      h("div.stack", { key: current }, TABS[current](job, tasks)),
    ];
  });
