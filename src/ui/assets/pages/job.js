// One job: its deployment, and tabs for the rest.

import { deploymentActions, jobActions } from "../actions/job.js";
import { runActions } from "../actions/runs.js";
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
  jobLink,
  meter,
  muted,
  notice,
  tabs,
} from "../components/basics.js";
import { imageOf, jobProgress, stackLink } from "../components/jobs.js";
import { logs } from "../components/logs.js";
import { conditionNotice } from "../components/stacks.js";
import { loaded, notFound } from "../components/states.js";
import { squares, taskEvents, taskTable } from "../components/tasks.js";
import { jobBound, usageCharts } from "../components/usage.js";
import { STALE, query } from "../data/api.js";
import { distinctConditions, gatewayRoutes } from "../data/gateway.js";
import {
  activeCount,
  deploymentReason,
  deploymentStatus,
  failingTask,
  isActive,
  isTemplate,
  jobStatus,
  jobType,
} from "../data/status.js";
import { jobVerdicts, objects, someTasks, tasksOf } from "../data/store.js";
import { groupBy } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { count, fullName, natural, taskName } from "../lib/format.js";
import { runs, scheduleFacts, scheduleNotices } from "./job-runs.js";
import { versions } from "./job-versions.js";

/** @param {Job} job */
const taskSource = ({ namespace, name }) => someTasks({ namespace, job: name });

/** @type {Record<string, (job: Job, tasks: Task[]) => Child>} */
const TABS = {
  Summary: (job) => taskTable(taskSource(job), (task) => task.job === job.name && task.namespace === job.namespace),
  Logs: (job) =>
    logs(
      { namespace: job.namespace, job: job.name, includeEnded: !activeCount(job) },
      fullName(job),
      Object.keys(job.spec.containers),
    ),
  Events: (job, tasks) => loaded(taskSource(job), () => taskEvents(tasks)),
  Usage: (job, tasks) => usageCharts(fullName(job), jobBound(job, tasks.filter(isActive).length), undefined, tasks),
  Versions: versions,
  Spec: spec,
};

/** The job file, or else the API's form, which every reader can get. @param {Job} job */
function spec(job) {
  const exported = query("JobFileService/ExportJob", { namespace: job.namespace, name: job.name, ...STALE });
  if (exported.error && !exported.error.transient) {
    return [
      notice("idle", `This is not a job file: ${exported.error.message}`),
      card("Spec", h("pre.padded", {}, JSON.stringify(job.spec, null, 2)), cli("job", "inspect", fullName(job))),
    ];
  }
  const content = exported.data?.content;
  return card(
    "Spec",
    loaded(exported, () => h("pre.padded", {}, content)),
    [
      cli("job", "export", fullName(job)),
      content &&
        h(
          "a.button",
          { href: `data:application/yaml,${encodeURIComponent(content)}`, download: `${job.name}.yaml` },
          "Download",
        ),
    ],
  );
}

/** @param {Task} [task] */
const failureOutput = (task) =>
  task &&
  logs({ task: task.id }, task.id, task.containers?.map((one) => one.name) ?? [], `Output of ${taskName(task)}`);

/** @type {typeof TABS} */
const TEMPLATE_TABS = { Summary: runs, Versions: versions, Spec: TABS.Spec };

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

/** @param {Job} job */
function siteNotices({ namespace, name }) {
  const routes = gatewayRoutes(namespace, true).data?.routes ?? [];
  return distinctConditions(routes.filter((route) => route.job === name)).map(conditionNotice);
}

/** @param {string} namespace @param {string} name */
export const jobPage = (namespace, name, tab = "") =>
  loaded(objects("job"), (jobs) => {
    const job = jobs.find((one) => one.namespace === namespace && one.name === name);
    if (!job) return notFound(`Job ${name}`);
    const tasks = tasksOf(taskSource(job), job);
    const status = jobStatus(job, jobVerdicts(job).data);
    const views = isTemplate(job) ? TEMPLATE_TABS : TABS;
    const current = Object.keys(views).find((title) => title.toLowerCase() === tab) ?? "Summary";
    // Watches do not carry these.
    const plain = job.spec.service && !job.spec.jobOptions?.dependsOn;
    const { waitingFor, nodesWaitingForQuota, template, runOf, failureReason } =
      (!plain && query("JobService/GetJob", { namespace, name, ...STALE }).data?.job) || job;
    return [
      heading(name, {
        about: `Job in namespace ${namespace}`,
        status,
        tools: [template && runActions(job, template), jobActions(job)],
      }),
      status.why !== deploymentReason(job.deployment) && status.why && notice(status.tone, status.why),
      failureReason && notice("bad", failureReason),
      job.spec.jobOptions?.routes && siteNotices(job),
      template && scheduleNotices(template),
      waitingFor && notice("busy", `Waiting for ${waitingFor.join(", ")}`),
      nodesWaitingForQuota &&
        notice(
          "warn",
          h(
            "span",
            {},
            "Waiting for ",
            h("a", { href: href("quotas", namespace) }, "quota"),
            ` to run on ${count(nodesWaitingForQuota, "more node")}`,
          ),
        ),
      tabs(
        "Job",
        current,
        Object.keys(views).map((title) => [title, href("jobs", namespace, name, title.toLowerCase())]),
      ),
      current === "Summary" &&
        facts({
          Tasks: jobProgress({ job, ...status }),
          Type: jobType(job),
          ...scheduleFacts(job, template),
          "Run of": runOf && jobLink({ namespace, name: runOf }),
          Version: job.version,
          "Image or program": code(imageOf(job)),
          Stack: stackLink(job),
          Labels: chips(job.spec.labels),
        }),
      current === "Summary" && ["bad", "warn"].includes(status.tone) && failureOutput(failingTask(tasks)),
      (current === "Summary" || current === "Versions") &&
        job.status === "JOB_STATUS_ACTIVE" &&
        job.deployment &&
        deploymentCard(job, job.deployment, tasks),
      h("div.stack", { key: current }, views[current](job, tasks)),
    ];
  });
