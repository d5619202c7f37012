// Reads stacks, and asks the cluster to change them.

import { STALE, call, list, query, write } from "./api.js";
import { can, namespace as selectedNamespace } from "./session.js";
import { ApiError } from "./transport.js";

/** A status also changes with time alone, so the cluster's revision is not enough to go by. */
const STATUS_INTERVAL_MS = 500;

/** The name in the Compose file. @param {Job} job */
export const serviceName = (job) => job.spec.labels?.["quorate.service"] ?? job.name;

/** The name of its stack, if it has one. @param {Job} job */
export const stackOf = (job) => job.spec.jobOptions?.stack;

/** A command of `quorate compose run`, which must not run again with its stack. @param {Job} job */
export const isOneOff = (job) => Boolean(job.spec.taskOptions?.oneOff);

export const listStacks = (namespace = selectedNamespace()) =>
  list("StackService/ListStacks", { namespace }, (page) => page.stacks);

/** Those known so far of a namespace that a user is typing. @param {string} namespace */
export function stacksIn(namespace) {
  const scope = can("read", "job") ? "" : namespace;
  const stacks = can("read", "job", scope) ? listStacks(scope).data : undefined;
  return stacks?.filter((stack) => stack.namespace === namespace) ?? [];
}

/** @param {Named} stack */
export const getStack = ({ namespace, name }) =>
  query("StackService/GetStack", { namespace, name, ...STALE }, STATUS_INTERVAL_MS);

/** Newest first. @param {Named} stack @returns {Loadable<StackRevision[]>} */
export function listRevisions({ namespace, name }) {
  const { data, error } = query("StackService/ListStackRevisions", { namespace, name, ...STALE });
  return { data: data && (data.revisions ?? []), error };
}

/** @param {Named} stack @param {{number: number}} revision */
export const getRevision = ({ namespace, name }, { number }) =>
  query("StackService/GetStackRevision", { namespace, name, number, ...STALE });

/** It is read once, because each read is audited. @param {Named} stack @param {StackRevision} revision */
export const revisionWithFiles = ({ namespace, name }, { number }) =>
  query("StackService/GetStackRevision", { namespace, name, number, includeSources: true }, Infinity);

/**
 * Records an operation, reports what it waits for, and returns its warnings. The leader carries it out.
 * @param {OperationMethod} method
 * @param {Named} stack
 * @param {object} request
 * @param {(step: string) => void} report
 */
export async function operate(method, { namespace, name }, request, report) {
  let { operation } = await write(method, { namespace, name, ...request });
  while (operation.state === "STACK_OPERATION_STATE_RUNNING") {
    const { id, revision, waitingFor = ["the cluster"] } = operation;
    report(`Waiting for ${waitingFor.join(", ")}. This goes on if you close the page.`);
    const next = { namespace, name, id, afterRevision: revision, wait: "1s" };
    ({ operation } = await call("StackService/GetStackOperation", next));
  }
  const { state, failures = [], warnings = [] } = operation;
  if (state === "STACK_OPERATION_STATE_SUCCEEDED") return warnings;
  throw new ApiError({ code: "aborted", message: failures.map(({ message }) => message).join("; ") });
}
