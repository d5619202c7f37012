// The buttons and links that fix a stack's condition. They depend on its kind and reason, never on its text.

import { href } from "../components/basics.js";
import { stackHref } from "../components/stacks.js";
import { h } from "../lib/dom.js";
import { editSource } from "./edit-source.js";
import { deploymentActions } from "./job.js";
import { lifecycle, rollBack, updateImages } from "./stack.js";

/** @typedef {{stack: Stack, jobs: Job[], source?: Source}} Deployed */
/** @typedef {(context: Deployed & {service?: StackService}) => Child} Remedy */

/** @param {string} label @param {string} address */
const link = (label, address) => h("a.button", { href: address }, label);

/** @type {(label: string, name: string) => Remedy} */
const tab = (label, name) => (context) => link(label, stackHref(context.stack, name));

/** @type {Remedy} */
const logs = ({ stack, service }) => link("Show logs", stackHref(stack, "logs", service?.job ?? ""));

/** @type {Remedy} */
const details = ({ stack, service }) =>
  service &&
  (service.task
    ? link("Show task", href("tasks", stack.namespace, service.task))
    : link("Show job", href("jobs", stack.namespace, service.job)));

/** @type {Remedy} */
const edit = ({ stack, source }) =>
  source ? editSource(source, "Edit source", false) : stack.revision && link("Edit files", stackHref(stack, "edit"));

/** @type {Remedy} */
const undo = ({ stack }) => Number(stack.revision) > 1 && rollBack(stack);

/** @type {Remedy} */
const machines = () => link("Show machines", href("nodes"));

/** @type {Remedy} */
function controlDeployment({ jobs, service }) {
  const job = jobs.find(({ name }) => name === service?.job);
  return job?.deployment && deploymentActions(job, job.deployment);
}

/** @type {Remedy} */
const update = ({ stack }) => updateImages(stack, true);

/** These do what the cluster's advice says, and so replace it. @type {Record<string, Remedy[]>} */
const BY_KIND_AND_REASON = {
  "tasks crash-loop": [logs, edit, undo],
  "tasks restarting": [logs, edit],
  "tasks unhealthy": [logs, edit, undo],
  "tasks cannot-start": [details, edit, undo],
  "tasks unplaceable": [details, machines],
  "tasks node-down": [details, machines],
  "tasks converging": [details],
  "tasks run-failed": [details],
  "tasks stopped": [({ stack }) => lifecycle(stack, "Start", ["stopped"])],
  "tasks paused": [({ stack }) => lifecycle(stack, "Unpause", ["paused"])],
  "deployment awaiting-promotion": [controlDeployment],
  "deployment deployment-paused": [controlDeployment],
  "deployment deployment-failed": [details, edit, undo],
  "deployment rolled-back": [details, edit],
  "image-update available": [update],
  "image-update scheduled": [update],
  "image-update refused": [update],
};

const showAddresses = [tab("Show addresses", "addresses")];
const showData = [tab("Show data", "data")];

/** These lead to the place that the advice is about. @type {Record<string, Remedy[]>} */
const BY_KIND = {
  tasks: [logs, edit],
  deployment: [details],
  route: showAddresses,
  site: showAddresses,
  certificate: showAddresses,
  dns: showAddresses,
  port: showAddresses,
  traffic: [logs],
  limit: [tab("Show usage", "usage"), edit],
  data: showData,
  backup: showData,
  standby: showData,
  survival: [tab("Show survival", "survival")],
};

/** @param {Condition} condition @param {Deployed} deployed */
export function remedy(condition, deployed) {
  const service = deployed.stack.services?.find(({ name }) => name === condition.service);
  const exact = BY_KIND_AND_REASON[`${condition.kind} ${condition.reason}`];
  const buttons = (exact ?? BY_KIND[condition.kind] ?? []).map((one) => one({ ...deployed, service }));
  const isReplaced = exact !== undefined && buttons.flat().some(Boolean);
  return { buttons, advice: isReplaced ? undefined : condition.remedy };
}
