// Changes to a stack. Each is one request, which the cluster carries out.

import { ago, bind, checkbox, code, field, href, menu, muted, notice } from "../components/basics.js";
import { action, refusal } from "../components/dialog.js";
import { isUnchanged, stackPlanView } from "../components/plan.js";
import { commitView } from "../components/sources.js";
import { loaded } from "../components/states.js";
import { query, write } from "../data/api.js";
import { getSource, isPaused } from "../data/sources.js";
import { listRevisions, operate, serviceName } from "../data/stacks.js";
import { h } from "../lib/dom.js";
import { shortName, word } from "../lib/format.js";

/** @param {Named} stack @param {...string} args */
export const compose = ({ namespace, name }, ...args) => ["compose", "-p", name, "-n", namespace, ...args];

/** Whether a push would deploy the stack. @param {Named} stack */
function followsSource(stack) {
  const source = getSource(stack).data;
  return source !== undefined && !isPaused(source);
}

/**
 * An operation on the services that the user selects.
 * @param {Stack} stack
 * @param {"Start" | "Stop" | "Restart" | "Unpause"} label
 * @param {string[]} verdicts Those of the services that are selected at first. Without one, there is no button.
 */
export function lifecycle(stack, label, verdicts) {
  const { services = [] } = stack;
  const isSuggested = (/** @type {StackService} */ { verdict }) => verdicts.includes(word(verdict));
  if (!services.some(isSuggested)) return false;
  return action(label, ["write", "job", stack.namespace], (input) => {
    const chosen = services.filter((one) => (input[one.name] ??= isSuggested(one) ? "on" : "")).map(({ name }) => name);
    const title = `${label} ${shortName(stack)}`;
    return {
      title,
      body: h(
        "div.field",
        {},
        services.map(({ name }) => checkbox(input, name, name)),
      ),
      commands: chosen.length ? [compose(stack, label.toLowerCase(), ...chosen)] : [],
      async perform(report) {
        // An empty list would mean all services.
        if (!chosen.length) throw refusal("No service is selected.");
        const warnings = await operate(`StackService/${label}Stack`, stack, { services: chosen }, report);
        return [`${title}: done.`, ...warnings].join(" ");
      },
    };
  });
}

/** @param {Named} stack @param {Job[]} jobs */
const scale = (stack, jobs) =>
  action("Scale", ["write", "job", stack.namespace], (input) => {
    const current = (/** @type {Job} */ job) => job.spec.service?.replicas ?? 0;
    const wanted = (/** @type {Job} */ job) => Number((input[job.name] ??= String(current(job))));
    const changed = jobs.filter((job) => wanted(job) !== current(job)).map((job) => [serviceName(job), wanted(job)]);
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
      commands: changed.length ? [compose(stack, "scale", ...changed.map((pair) => pair.join("=")))] : [],
      async perform(report) {
        if (!changed.length) throw refusal("No number is changed.");
        const warnings = await operate(
          "StackService/ScaleStack",
          stack,
          { replicas: Object.fromEntries(changed) },
          report,
        );
        return [`Scaled ${shortName(stack)}.`, ...warnings].join(" ");
      },
    };
  });

/** @param {Named} stack @param {number} [number] */
function restoredRevision(stack, number) {
  const revision = listRevisions(stack).data?.find((one) => one.number === number);
  return h(
    "div.field",
    {},
    h(
      "p",
      {},
      `Restores revision ${number}`,
      revision && [", deployed ", ago(revision.createTime), ` by ${revision.author}`],
      ".",
    ),
    revision?.commit && h("p", {}, muted("Commit "), commitView(revision.commit, getSource(stack).data)),
  );
}

/** @param {Named} stack @param {number} [number] By default, the cluster chooses the revision. */
export const rollBack = ({ namespace, name }, number) =>
  action(number ? "Restore" : "Roll back", ["write", "job", namespace], () => {
    const stack = { namespace, name };
    // It is read once, so that the revision cannot change under the user's eyes.
    const plan = query("StackService/RollbackStack", { ...stack, number, validateOnly: true }, Infinity);
    const restored = plan.data?.restored;
    return {
      title: `Roll back ${shortName(stack)}`,
      body: loaded(plan, ({ changes = [], warnings = [] }) => [
        restoredRevision(stack, restored),
        warnings.map((warning) => notice("warn", warning)),
        stackPlanView(changes),
      ]),
      commands: restored ? [compose(stack, "rollback", String(restored))] : [],
      async perform() {
        if (!restored) throw plan.error ?? refusal("The plan is not ready yet.");
        await write("StackService/RollbackStack", { ...stack, number: restored });
      },
    };
  });

/** Updates only services that the plan has shown, and that the user leaves selected. @param {Stack} stack */
export function updateImages({ namespace, name, services = [] }, isPrimary = false) {
  const stack = { namespace, name };
  /** @type {import("../components/dialog.js").Describe} */
  const describe = (input) => {
    // It is read once, because registries count the lookups.
    const plan = query("StackService/UpdateStackImages", { ...stack, validateOnly: true }, Infinity);
    const moved = (plan.data?.changes ?? []).filter((change) => change.kind === "job" && !isUnchanged(change));
    const isChosen = (/** @type {{name: string}} */ job) => Boolean((input[job.name] ??= "on"));
    const chosen = moved.filter(isChosen);
    const names = services.filter(({ job }) => chosen.some((one) => one.name === job)).map((service) => service.name);
    return {
      title: `Update the images of ${shortName(stack)}`,
      body: loaded(plan, ({ warnings = [] }) => [
        h(
          "p",
          {},
          moved.length ? "These services have a newer image under the same tag." : "Every image is up to date.",
        ),
        warnings.map((warning) => notice("warn", warning)),
        moved.length > 1 &&
          h(
            "div.wrap.choices",
            {},
            moved.map((job) => checkbox(input, job.name, job.name)),
          ),
        chosen.length > 0 && stackPlanView(chosen),
      ]),
      commands: names.length ? [compose(stack, "up", "--pull", "always", ...names)] : [],
      async perform() {
        if (!plan.data) throw plan.error ?? refusal("The plan is not ready yet.");
        // An empty list would mean all services.
        if (!names.length) throw refusal("There is nothing to update.");
        const { warnings = [] } = await write("StackService/UpdateStackImages", { ...stack, services: names });
        return [`Updating ${names.join(", ")}.`, ...warnings].join(" ");
      },
    };
  };
  return action("Update images", ["write", "job", namespace], describe, isPrimary);
}

/** @param {Responses["StackService/PlanStackRemoval"]} plan */
const removedNames = ({ waves = [], secrets = [], configs = [], networks = [] }) =>
  Object.entries({ Jobs: waves.flatMap((wave) => wave.jobs), Secrets: secrets, Configs: configs, Networks: networks })
    .filter(([, names]) => names.length)
    .map(([kind, names]) => h("p", {}, muted(`${kind}: `), names.join(", ")));

/** The name of a directory's volume does not say what it holds. @param {{volume: Volume}} kept */
const volumeName = ({ volume }) => code(volume.labels?.["quorate.source"] ?? volume.name);

/** @param {Named} stack */
const remove = (stack) =>
  action("Remove", ["delete", "job", stack.namespace], (input) => {
    const { namespace, name } = stack;
    const plan = query("StackService/PlanStackRemoval", { namespace, stack: name });
    const kept = plan.data?.keptVolumes ?? [];
    const volumes = kept.filter(({ directory }) => !directory).map(volumeName);
    const directories = kept.filter(({ directory }) => directory).map(volumeName);
    const flags = ["volumes", "directories"].filter((flag) => input[flag]);
    return {
      title: `Remove ${shortName(stack)}`,
      body: [
        h("p", {}, "Stops and deletes the stack's jobs with their history. Data is kept unless you select it."),
        followsSource(stack) && notice("warn", "This pauses its source. Resuming that deploys the stack again."),
        h("div", {}, loaded(plan, removedNames)),
        h(
          "div.field",
          {},
          volumes.length > 0 && checkbox(input, "volumes", "Delete the data in", ...volumes),
          directories.length > 0 && checkbox(input, "directories", "Delete what was written to", ...directories),
        ),
        field(
          `Type ${name} to confirm`,
          h("input", { required: true, autofocus: true, pattern: name, ...bind(input, "name") }),
        ),
      ],
      commands: [compose(stack, "down", ...flags.map((flag) => `--${flag}`))],
      async perform(report) {
        const request = Object.fromEntries(flags.map((flag) => [flag, true]));
        const warnings = await operate("StackService/RemoveStack", stack, request, report);
        if (`${location.hash}/`.startsWith(href("stacks", namespace, name, ""))) location.hash = href("stacks");
        return [`Removed ${shortName(stack)}.`, ...warnings].join(" ");
      },
      danger: true,
    };
  });

/** @param {Stack} stack @param {Job[]} jobs @returns {Child} */
export function stackActions(stack, jobs) {
  const replicated = jobs.filter((job) => job.spec.service);
  // A service that has completed, such as a migration, would do its work again.
  const active = ["progressing", "started", "healthy", "stalled", "failed", "paused"];
  return [
    menu("More", [
      lifecycle(stack, "Start", ["stopped"]),
      lifecycle(stack, "Unpause", ["paused"]),
      lifecycle(stack, "Restart", active),
      lifecycle(stack, "Stop", active),
      replicated.length > 0 && scale(stack, replicated),
      stack.revision && updateImages(stack),
      remove(stack),
    ]),
    // Starting is all that a stack at rest needs.
    stack.health === "STACK_HEALTH_STOPPED" && lifecycle(stack, "Start", ["stopped"]),
    Number(stack.revision) > 1 && rollBack(stack),
  ];
}
