// Changes to a stack: each is the same change to several of its jobs.

import { bind, checkbox, code, field, href, muted } from "../components/basics.js";
import { action } from "../components/dialog.js";
import { versionDiff } from "../components/diff.js";
import { loaded } from "../components/states.js";
import { query } from "../data/api.js";
import { isOneOff, removeStack, serviceName, writeAll } from "../data/stacks.js";
import { activeCount, canRollBack, isBatch } from "../data/status.js";
import { h } from "../lib/dom.js";
import { fullName, shortName } from "../lib/format.js";
import { asSeen } from "./job.js";

/** @import {JobRow} from "../components/jobs.js" */

/** Deployments that began within this time of the newest are taken to be one update of the stack. */
const SAME_UPDATE_MS = 5000;

/** @param {Named} stack @param {Job[]} jobs */
const restart = (stack, jobs) =>
  action("Restart", ["write", "job", stack.namespace], (input) => {
    // A service that has exited would do its work again.
    const chosen = jobs.filter((job) => (input[job.name] ??= activeCount(job) ? "on" : ""));
    return {
      title: `Restart ${shortName(stack)}`,
      body: [
        h("p", {}, "Replaces the tasks of these services, following their update policies."),
        h(
          "div.field",
          {},
          jobs.map((job) => checkbox(input, job.name, serviceName(job))),
        ),
      ],
      commands: chosen.map((job) => ["job", "restart", fullName(job)]),
      perform: () =>
        writeAll(
          "JobService/RestartJob",
          chosen.map((job) => ({ job, request: asSeen(job) })),
        ),
    };
  });

/** @param {Named} stack @param {Job[]} jobs */
const scale = (stack, jobs) =>
  action("Scale", ["write", "job", stack.namespace], (input) => {
    const current = (/** @type {Job} */ job) => job.spec.service?.replicas ?? 0;
    const wanted = (/** @type {Job} */ job) => Number((input[job.name] ??= String(current(job))));
    const changed = jobs.filter((job) => wanted(job) !== current(job));
    return {
      title: `Scale ${shortName(stack)}`,
      body: [
        h(
          "div.tiles",
          {},
          jobs.map((job) =>
            field(
              serviceName(job),
              h("input", { type: "number", min: 0, max: 2 ** 32 - 1, required: true, ...bind(input, job.name) }),
            ),
          ),
        ),
        muted("Deploying the file again restores the numbers in it."),
      ],
      commands: changed.length ? [["scale", ...changed.map((job) => `${fullName(job)}=${wanted(job)}`)]] : [],
      perform: () =>
        writeAll(
          "JobService/ScaleJob",
          changed.map((job) => ({ job, request: { ...asSeen(job), replicas: wanted(job) } })),
        ),
    };
  });

/** @param {Named} stack @param {{job: Job, deployment: Deployment, hasExited: boolean}[]} updates @param {number} newest When the stack's last deployment began. */
const rollBack = (stack, updates, newest) =>
  action("Roll back", ["write", "deployment", stack.namespace], (input) => {
    const isRecent = (/** @type {Deployment} */ { createTime }) => newest - Date.parse(createTime) < SAME_UPDATE_MS;
    // A service that has exited, such as a migration, would do the work of its old version.
    const chosen = updates.filter(
      ({ job, deployment, hasExited }) => (input[job.name] ??= isRecent(deployment) && !hasExited ? "on" : ""),
    );
    return {
      title: `Roll back ${shortName(stack)}`,
      body: [
        h("p", {}, "Restores the last stable version of these services, as a new version. Volumes keep their data."),
        updates.map(({ job, deployment: { version, previousVersion = 0 } }) =>
          h(
            "div.field",
            {},
            checkbox(input, job.name, serviceName(job), muted(`version ${version} → ${previousVersion}`)),
            input[job.name] && h("div.indented", {}, versionDiff(job, version, previousVersion)),
          ),
        ),
      ],
      commands: chosen.map(({ job, deployment }) => [
        "deployment",
        "rollback",
        `${fullName(job)}@${deployment.version}`,
      ]),
      perform: () =>
        writeAll(
          "DeploymentService/ControlDeployment",
          chosen.map(({ job, deployment: { version } }) => ({
            job,
            request: { namespace: job.namespace, job: job.name, version, action: "DEPLOYMENT_ACTION_ROLLBACK" },
          })),
        ),
    };
  });

/** @param {Responses["StackService/PlanStackRemoval"]} plan */
const removedNames = ({ waves = [], secrets = [], configs = [], networks = [] }) =>
  Object.entries({ Jobs: waves.flatMap((wave) => wave.jobs), Secrets: secrets, Configs: configs, Networks: networks })
    .filter(([, names]) => names.length)
    .map(([kind, names]) => h("p", {}, muted(`${kind}: `), names.join(", ")));

/** The name of a directory's volume does not say what it holds. @param {Volume} volume */
function contents({ labels }) {
  const directory = labels?.["quorate.source"];
  return directory ? `and what was written to ${directory}` : "and its data";
}

/** @param {Named} stack */
const remove = (stack) =>
  action("Remove", ["delete", "job", stack.namespace], (input) => {
    const { namespace, name } = stack;
    const plan = query("StackService/PlanStackRemoval", { namespace, stack: name });
    const volumes = (plan.data?.keptVolumes ?? []).map(({ volume }) => volume);
    const doomed = volumes.map((volume) => volume.name).filter((volume) => input[`volume ${volume}`]);
    return {
      title: `Remove ${shortName(stack)}`,
      body: [
        h("p", {}, "Stops and deletes the stack's jobs with their history. Keep this page open until it is done."),
        h("div", {}, loaded(plan, removedNames)),
        h(
          "div.field",
          {},
          volumes.length > 0 && h("p", {}, "Volumes are kept, except those that you select:"),
          volumes.map((volume) =>
            checkbox(input, `volume ${volume.name}`, "Delete", code(volume.name), contents(volume)),
          ),
        ),
        field(
          `Type ${name} to confirm`,
          h("input", { required: true, autofocus: true, pattern: name, ...bind(input, "name") }),
        ),
      ],
      commands: [
        ["compose", "-p", name, "-n", namespace, "down"],
        ...doomed.map((volume) => ["volume", "rm", volume, "-n", namespace]),
      ],
      async perform(report) {
        const remarks = await removeStack(stack, doomed, report);
        if (location.hash === href("stacks", namespace, name)) location.hash = href("stacks");
        return [`Removed ${shortName(stack)}.`, ...remarks].join(" ");
      },
      danger: true,
    };
  });

/** @param {Named} stack @param {JobRow[]} rows */
export function stackActions(stack, rows) {
  const active = rows.filter(({ job }) => job.status === "JOB_STATUS_ACTIVE" && !isBatch(job) && !isOneOff(job));
  const running = active.map(({ job }) => job);
  const replicated = running.filter((job) => job.spec.service);
  const deployed = active.flatMap(({ job, word }) =>
    job.deployment ? [{ job, deployment: job.deployment, hasExited: word === "exited" }] : [],
  );
  const updates = deployed.filter(({ deployment }) => canRollBack(deployment));
  const newest = Math.max(...deployed.map(({ deployment }) => Date.parse(deployment.createTime)));
  return [
    running.length > 0 && restart(stack, running),
    replicated.length > 0 && scale(stack, replicated),
    updates.length > 0 && rollBack(stack, updates, newest),
    remove(stack),
  ];
}
