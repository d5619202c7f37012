// What the state of a task, job, deployment or node means to a user, and why it is so.

import { memoize } from "../lib/collections.js";
import { count, fullName, roundDelays, word } from "../lib/format.js";

const FAILED = ["failed", "rejected", "orphaned"];
const ENDED = new Set(
  [...FAILED, "complete", "shutdown", "remove"].map((state) => `TASK_STATE_${state.toUpperCase()}`),
);

/** @type {(word: string, tone: Tone) => Status} */
export const status = (word, tone) => ({ word, tone });

/** Sorts the worst first. @param {{tone: Tone}} one */
export const severity = (one) => ["bad", "warn", "busy", "good", "idle"].indexOf(one.tone);

/** @param {Task} task */
export const isActive = (task) => !ENDED.has(task.state);

export const taskStatus = memoize((/** @type {Task} */ task) => {
  const state = word(task.state);
  if (!isActive(task)) return status(state, FAILED.includes(state) ? "bad" : "idle");
  if (task.nodeDown || task.runtimeDown) return status("unknown", "bad");
  if (["TASK_STATE_SHUTDOWN", "TASK_STATE_REMOVE"].includes(task.desiredState)) return status("stopping", "idle");
  if (task.placementFailure) return status("pending", "warn");
  if (state !== "running") return status(task.node ? "starting" : "pending", task.attempt ? "warn" : "busy");
  if (!task.runningSince) return status("restarting", "bad");
  if (task.health === "TASK_HEALTH_UNHEALTHY") return status("unhealthy", "bad");
  return task.ready ? status("running", "good") : status("starting", "busy");
});

/** @param {Task} task */
export const taskReason = (task) => roundDelays(reportedReason(task));

/** @param {Task} task */
function reportedReason(task) {
  if (taskStatus(task).word === "pending" && task.attempt && !task.placementFailure)
    return task.reason ?? `waiting to retry after ${count(task.attempt, "failure")}`;
  if (isActive(task) && task.nodeDown) return `node ${task.node} is down`;
  if (isActive(task) && task.runtimeDown) return `the container engine of ${task.node} does not respond`;
  return (
    task.placementFailure?.summary || (taskStatus(task).word === "unhealthy" && task.healthOutput) || task.reason || ""
  );
}

/** @param {Deployment} deployment */
export function deploymentStatus(deployment) {
  /** @type {Record<string, Tone>} */
  const tones = {
    running: "busy",
    "awaiting promotion": "warn",
    paused: "warn",
    successful: "good",
    failed: "bad",
    "rolled back": "warn",
  };
  const state = word(deployment.status);
  return status(state === "running" ? "deploying" : state, tones[state] ?? "idle");
}

/** @param {Deployment} [deployment] */
export function deploymentReason(deployment) {
  /** @type {Record<string, string>} */
  const next = {
    "awaiting promotion": `the canaries of version ${deployment?.version} are healthy: promote it or roll it back`,
    paused: `version ${deployment?.version} is partly rolled out: resume it or roll it back`,
  };
  return deployment && (deployment.reason ?? next[word(deployment.status)]);
}

/** A rollback cannot be rolled back. @param {Deployment} deployment */
export const canRollBack = ({ previousVersion, rollbackOf, status }) =>
  Boolean(previousVersion) &&
  !rollbackOf &&
  ["running", "awaiting promotion", "paused", "failed", "successful"].includes(word(status));

/** How many of a job's tasks should be ready and are not. @param {Job} job */
const unreadyCount = ({ counts: { pending = 0, starting = 0, unready = 0, unknown = 0 } }) =>
  pending + starting + unready + unknown;

/** How many of a job's tasks have not ended. @param {Job} job */
export const activeCount = (job) => unreadyCount(job) + (job.counts.ready ?? 0) + (job.counts.stopping ?? 0);

/** @param {Task[]} tasks */
const oldestFirst = (tasks) => tasks.toSorted((a, b) => Date.parse(a.createTime) - Date.parse(b.createTime));

/** The task whose output is most likely to say why its job fails. @param {Task[]} tasks */
export const failingTask = (tasks) =>
  oldestFirst(tasks).findLast(
    (task) => task.node && !task.couldNotStart && ["failed", "restarting", "unhealthy"].includes(taskStatus(task).word),
  );

/** The word for a job that is degraded or down, where its cause has one. @type {Record<string, Status>} */
const BY_REASON = {
  "deployment-failed": status("deployment failed", "bad"),
  "rolled-back": status("rolled back", "warn"),
};

/** @param {Job} job @param {JobHealth} judged */
function faultStatus({ counts }, { health, reason = "" }) {
  if (reason === "cannot-start") return status("cannot start", health === "STACK_HEALTH_DOWN" ? "bad" : "warn");
  if (health === "STACK_HEALTH_DOWN")
    return reason === "unplaceable" && !counts.ready ? status("pending", "warn") : status("failing", "bad");
  return BY_REASON[reason] ?? status("degraded", "warn");
}

/**
 * Puts the cluster's verdict into words.
 * @param {Job} job
 * @param {Map<string, JobHealth>} [verdicts] Those on jobs that are not healthy. Unset until they are known.
 * @returns {Status & {why?: string}}
 */
export function jobStatus(job, verdicts) {
  const { counts, deployment } = job;
  const judged = verdicts?.get(fullName(job));
  const why = judged?.message && roundDelays(judged.message);
  if (job.status === "JOB_STATUS_FAILED") return { ...status("failed", "bad"), why };
  if (job.status !== "JOB_STATUS_ACTIVE" || !verdicts) return status(word(job.status), "idle");
  if (isTemplate(job)) return status("active", "good");
  if (judged && ["STACK_HEALTH_DOWN", "STACK_HEALTH_DEGRADED"].includes(judged.health))
    return { ...faultStatus(job, judged), why };
  if (judged?.verdict === "SERVICE_VERDICT_COMPLETED") return status("exited", "idle");
  if (judged?.verdict === "SERVICE_VERDICT_PAUSED") return status("paused", "idle");
  const rollout = deployment && deploymentStatus(deployment);
  if (rollout && ["busy", "warn"].includes(rollout.tone)) return { ...rollout, why: deploymentReason(deployment) };
  if (isBatch(job)) return status("running", "busy");
  if (!job.settled || judged?.health === "STACK_HEALTH_PROGRESSING") return { ...status("updating", "busy"), why };
  return counts.desired ? status("healthy", "good") : status("no tasks", "idle");
}

/** @param {Job} job */
export const isBatch = ({ spec }) => Boolean(spec.batch ?? spec.globalBatch);

/** @param {Job} job */
export function jobType(job) {
  const { spec } = job;
  if (isTemplate(job)) return spec.jobOptions?.periodic ? "periodic" : "parameterized";
  return spec.batch ? "batch" : spec.global ? "global" : spec.globalBatch ? "global batch" : "service";
}

/** Whether the job has runs instead of tasks. @param {Job} job */
export const isTemplate = ({ spec: { jobOptions } }) =>
  Boolean(jobOptions?.periodic ?? jobOptions?.parameters ?? jobOptions?.payload);

/** @type {(node: ClusterNode) => Status & {why?: string}} */
export function nodeStatus(node) {
  if (node.status !== "NODE_STATUS_READY") return { ...status("down", "bad"), why: node.reason };
  const problems = [...(node.conditions ?? []).map((condition) => condition.message), ...(node.warnings ?? [])];
  if (node.drain)
    return {
      ...(node.drain.complete ? status("drained", "idle") : status("draining", "busy")),
      why: node.drain.message,
    };
  if (problems.length) return { ...status("degraded", "warn"), why: problems.join("; ") };
  return node.eligible ? status("ready", "good") : status("cordoned", "idle");
}

/** @param {ClusterNode} node */
export const zoneOf = (node) => node.labels?.zone ?? "";
