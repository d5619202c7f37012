// Changes to a job and its deployment.

import { bind, field } from "../components/basics.js";
import { action } from "../components/dialog.js";
import { versionDiff } from "../components/diff.js";
import { isOneOff } from "../data/stacks.js";
import { canRollBack, isTemplate } from "../data/status.js";
import { h } from "../lib/dom.js";
import { count, fullName, shortName, word } from "../lib/format.js";

/** @param {Job} job */
export const asSeen = ({ namespace, name, etag }) => ({ namespace, name, etag });

/** @param {Job} job */
const scale = (job) =>
  action("Scale", ["write", "job", job.namespace], (input) => {
    const now = job.spec.service?.replicas ?? 0;
    const replicas = Number((input.replicas ??= String(now)));
    return {
      title: `Scale ${shortName(job)}`,
      body: [
        field(
          "Replicas",
          h("input", {
            type: "number",
            min: 0,
            max: 2 ** 32 - 1,
            required: true,
            autofocus: true,
            onfocus: (event) => event.target.select(),
            ...bind(input, "replicas"),
          }),
        ),
        h(
          "p",
          {},
          replicas === now
            ? `The job has ${count(now, "replica")}.`
            : `${replicas > now ? "Starts" : "Stops"} ${count(Math.abs(replicas - now), "task")}.`,
        ),
      ],
      command: ["scale", `${fullName(job)}=${replicas}`],
      method: "JobService/ScaleJob",
      request: { ...asSeen(job), replicas },
    };
  });

/** @param {Job} job */
const restart = (job) =>
  action("Restart", ["write", "job", job.namespace], () => ({
    title: `Restart ${shortName(job)}`,
    body: "Replaces every task, following the job's update policy. A batch runs again.",
    command: ["job", "restart", fullName(job)],
    method: "JobService/RestartJob",
    request: asSeen(job),
  }));

/** @param {Job} job */
const stop = (job) =>
  action("Stop", ["delete", "job", job.namespace], (input) => ({
    title: `Stop ${shortName(job)}`,
    body: [
      h("p", {}, "Stops every task at once. The job's versions and volumes are kept."),
      field(
        `Type ${job.name} to confirm`,
        h("input", { required: true, autofocus: true, pattern: job.name, ...bind(input, "name") }),
      ),
    ],
    command: ["stop", fullName(job)],
    method: "JobService/DeleteJob",
    request: asSeen(job),
    danger: true,
  }));

/** @param {Job} job */
export function jobActions(job) {
  const status = word(job.status);
  if (isOneOff(job)) return status === "active" && stop(job);
  return status === "active"
    ? [job.spec.service && scale(job), !isTemplate(job) && restart(job), stop(job)]
    : ["complete", "failed"].includes(status) && restart(job);
}

/** @param {Job} job @param {number} version */
export const revert = (job, version) =>
  action("Revert", ["write", "job", job.namespace], () => ({
    title: `Revert ${shortName(job)} to version ${version}`,
    body: versionDiff(job, job.version, version),
    command: ["job", "revert", fullName(job), String(version)],
    method: "JobService/RevertJob",
    request: { ...asSeen(job), version },
  }));

/** @param {Job} job @param {Deployment} deployment */
export function deploymentActions(job, deployment) {
  const { version, previousVersion = 0, status } = deployment;
  /** @type {(label: string, states: string[], body: () => Child) => Child} */
  const control = (label, states, body) => {
    const verb = label.replace(" ", "").toLowerCase();
    return (
      states.includes(word(status)) &&
      action(
        label,
        ["write", "deployment", job.namespace],
        () => ({
          title: `${label} ${shortName(job)}`,
          body: body(),
          command: ["deployment", verb, `${fullName(job)}@${version}`],
          method: "DeploymentService/ControlDeployment",
          request: {
            namespace: job.namespace,
            job: job.name,
            version,
            action: `DEPLOYMENT_ACTION_${verb.toUpperCase()}`,
          },
        }),
        verb === "promote",
      )
    );
  };
  return [
    control(
      "Promote",
      ["awaiting promotion"],
      () => `Accepts the canaries, and updates the other replicas to version ${version}.`,
    ),
    control("Pause", ["running"], () => "Replaces no further task until you resume."),
    control("Resume", ["paused", "failed"], () => `Continues to roll out version ${version}.`),
    canRollBack(deployment) &&
      control("Roll back", [word(status)], () => [
        h("p", {}, `Restores version ${previousVersion}, the last stable one, as a new version.`),
        versionDiff(job, version, previousVersion),
      ]),
  ];
}
