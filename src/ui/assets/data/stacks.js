// The jobs of a stack, and changes to several of them.

import { call, write } from "./api.js";
import { sleep } from "./connection.js";
import { ApiError } from "./transport.js";

const REMOVAL_POLL_MS = 500;

/** The name in the Compose file. @param {Job} job */
export const serviceName = (job) => job.spec.labels?.["quorate.service"] ?? job.name;

/** A command of `quorate compose run`, which must not run again with its stack. @param {Job} job */
export const isOneOff = (job) => Boolean(job.spec.taskOptions?.oneOff);

/** Validates every write before it makes the first. @param {Method} method @param {{job: Job, request: object}[]} changes */
export async function writeAll(method, changes) {
  if (!changes.length) throw new ApiError({ code: "invalid_argument", message: "Nothing is selected or changed." });
  for (const { request } of changes) await call(method, { ...request, validateOnly: true });
  const done = [];
  for (const { job, request } of changes) {
    try {
      await write(method, request);
    } catch (caught) {
      throw done.length ? partly(`Only ${done.join(", ")} was changed`, caught) : caught;
    }
    done.push(serviceName(job));
  }
}

/** @param {string} outcome @param {unknown} cause */
const partly = (outcome, cause) =>
  new ApiError({ code: "aborted", message: `${outcome}: ${ApiError.from(cause).message}` });

/** Whether the call succeeded, or else failed for one of these reasons. @param {Promise<unknown>} pending @param {string[]} reasons */
async function succeeds(pending, ...reasons) {
  try {
    await pending;
    return true;
  } catch (error) {
    if (reasons.includes(ApiError.from(error).reason ?? "")) return false;
    throw error;
  }
}

/**
 * Removes a stack as `quorate compose down` does, and returns what was kept although it should have gone.
 * @param {Named} stack
 * @param {string[]} volumes The only volumes that are deleted.
 * @param {(step: string) => void} report
 */
export async function removeStack({ namespace, name: stack }, volumes, report) {
  const plan = await call("StackService/PlanStackRemoval", { namespace, stack });
  const remarks = [];
  try {
    for (const { jobs } of plan.waves ?? []) {
      report(`Stopping ${jobs.join(", ")}`);
      for (const name of jobs)
        await succeeds(write("JobService/DeleteJob", { namespace, name, purge: true }), "JOB_NOT_FOUND");
      for (const name of jobs)
        while (await succeeds(call("JobService/GetJob", { namespace, name }), "JOB_NOT_FOUND"))
          await sleep(REMOVAL_POLL_MS);
    }
    /** @type {[Method, string[] | undefined][]} */
    const resources = [
      ["SecretService/DeleteSecret", plan.secrets],
      ["ConfigService/DeleteConfig", plan.configs],
      ["NetworkService/DeleteNetwork", plan.networks],
    ];
    for (const [method, names = []] of resources) {
      for (const name of names) {
        const deleted = succeeds(write(method, { namespace, name }), "RESOURCE_NOT_FOUND");
        if (!(await succeeds(deleted, "RESOURCE_IN_USE")))
          remarks.push(`${name} is kept, because another job uses it.`);
      }
    }
    for (const name of volumes) {
      report(`Deleting volume ${name}`);
      const { waitingNodes = [], erasingNodes = [] } = await write("VolumeService/DeleteVolume", { namespace, name });
      remarks.push(...erasingNodes.map((node) => `Node ${node} has not erased the data of ${name} yet.`));
      remarks.push(...waitingNodes.map((node) => `Node ${node} keeps the data of ${name} until it returns.`));
    }
  } catch (error) {
    throw partly("The stack was not removed completely", error);
  }
  return remarks;
}
