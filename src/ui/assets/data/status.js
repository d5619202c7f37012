// What the state of a task, job, deployment or node means to a user, and why it is so.

import { memoize } from "../lib/collections.js";
import { count, taskName, word } from "../lib/format.js";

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
export function taskReason(task) {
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

/** Whether `jobStatus` needs the job's tasks. @param {Job} job */
export const hasUnreadyTasks = (job) =>
  Boolean(unreadyCount(job) || job.counts.givenUp || job.counts.crashLooping || job.status === "JOB_STATUS_FAILED");

/** @param {Task[]} tasks */
const oldestFirst = (tasks) => tasks.toSorted((a, b) => Date.parse(a.createTime) - Date.parse(b.createTime));

/** The task whose output is most likely to say why its job fails. @param {Task[]} tasks */
export const failingTask = (tasks) =>
  oldestFirst(tasks).findLast(
    (task) => task.node && !task.couldNotStart && ["failed", "restarting", "unhealthy"].includes(taskStatus(task).word),
  );

/** How many replicas have exited with 0, and are not restarted. They count as given up. @param {Task[]} tasks */
function finishedCount(tasks) {
  const newest = new Map(oldestFirst(tasks).map((task) => [task.slot ?? 0, task]));
  return [...newest.values()].filter((task) => task.state === "TASK_STATE_COMPLETE").length;
}

/** @param {Task[]} tasks */
function lastFailure(tasks) {
  const last = oldestFirst(tasks).findLast((task) => !isActive(task) && taskStatus(task).tone === "bad");
  return last && `${taskName(last)} failed: ${taskReason(last)}`;
}

/** @type {(job: Job, tasks: Task[]) => Status & {why?: string}} */
export function jobStatus(job, tasks) {
  const { counts, deployment } = job;
  if (job.status === "JOB_STATUS_FAILED") return { ...status("failed", "bad"), why: lastFailure(tasks) };
  if (job.status !== "JOB_STATUS_ACTIVE") return status(word(job.status), "idle");
  const givenUp = (counts.givenUp ?? 0) - (isBatch(job) ? 0 : finishedCount(tasks));
  // Its deployment fails if it exits early, as a Compose service that only prepares something does.
  if (counts.givenUp && givenUp <= 0 && !activeCount(job)) return status("exited", "idle");
  const rollout = deployment && deploymentStatus(deployment);
  if (rollout?.tone === "bad") return { ...status("deployment failed", "bad"), why: deployment?.reason };
  if (givenUp > 0)
    return { ...status("failing", "bad"), why: lastFailure(tasks) ?? `${count(givenUp, "replica")} gave up` };
  if (counts.crashLooping)
    return { ...status("failing", "bad"), why: `${count(counts.crashLooping, "replica")} crashed repeatedly` };
  // A lost task stays until its node returns, but stops mattering once it is replaced.
  const troubled = tasks.filter(
    (task) => isActive(task) && severity(taskStatus(task)) < 2 && !(task.nodeDown && job.settled),
  );
  if (troubled.length) {
    const [task] = troubled;
    const own = `${taskName(task)} is ${[taskStatus(task).word, taskReason(task)].filter(Boolean).join(": ")}`;
    const why = (taskStatus(task).tone === "warn" && !task.placementFailure && lastFailure(tasks)) || own;
    const overall = counts.ready
      ? status("degraded", "warn")
      : task.placementFailure
        ? status("pending", "warn")
        : status("failing", "bad");
    return { ...overall, why: troubled.length > 1 ? `${why} (and ${troubled.length - 1} more)` : why };
  }
  if (rollout && severity(rollout) < 3) return { ...rollout, why: deploymentReason(deployment) };
  if (deployment?.automatic)
    return { ...status("rolled back", "warn"), why: `version ${deployment.rollbackOf} failed` };
  if (isTemplate(job)) return status("active", "good");
  if (isBatch(job)) return status("running", "busy");
  if (!job.settled) return status("updating", "busy");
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
