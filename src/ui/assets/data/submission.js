// Turns a job file or a Compose file into plans, and applies exactly those plans.

import { fullName, items, shortName } from "../lib/format.js";
import { call, write } from "./api.js";
import { ApiError } from "./transport.js";

/** @import {Draft} from "./drafts.js" */

/** @typedef {ReturnType<typeof requestOf>} FileRequest */
/** @typedef {{spec: JobSpec, plan: Plan}} Planned */
/** `existing` is the stack that pasted files would replace. @typedef {{spec: Named, changes: StackChange[], survival?: SurvivalReport, existing?: Stack}} PlannedStack */
/** @typedef {{jobs?: Planned[], stack?: PlannedStack, isCompose?: boolean, errors?: Problem[], warnings?: Problem[], notes?: Problem[]}} Outcome */

/** @param {Blob} file */
function checkSize(file) {
  if (file.size > 1 << 20)
    throw new Error("The file is larger than 1 MiB: split it, or move data into the image or a volume.");
}

/** Decodes UTF-8 or UTF-16, as the command line does. @param {File} file */
export async function readFile(file) {
  checkSize(file);
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding =
    bytes[0] === 0xff || bytes[1] === 0 ? "utf-16le" : bytes[0] === 0xfe || bytes[0] === 0 ? "utf-16be" : "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch (cause) {
    throw new Error(`${file.name} is not valid text: save it as UTF-8.`, { cause });
  }
}

/** Puts each job after its dependencies, so that it cannot start against their old versions. @param {JobSpec[]} specs */
function inDependencyOrder(specs) {
  const byName = new Map(specs.map((spec) => [fullName(spec), spec]));
  /** @type {Set<JobSpec>} */
  const ordered = new Set();
  /** @type {(spec: JobSpec | undefined, path: JobSpec[]) => void} */
  const visit = (spec, path) => {
    if (!spec || ordered.has(spec)) return;
    if (path.includes(spec))
      throw new Error(`dependency cycle: ${[...path.slice(path.indexOf(spec)), spec].map(shortName).join(" → ")}`);
    for (const { job } of spec.jobOptions?.dependsOn ?? [])
      visit(byName.get(`${spec.namespace}/${job}`), [...path, spec]);
    ordered.add(spec);
  };
  for (const spec of specs) visit(spec, []);
  return ordered;
}

/** The usual spelling. The manager recognizes the others. @param {string} text */
export const looksLikeCompose = (text) => /^services *:/m.test(text) && !text.includes("apiVersion");

/** A job file's variables are those of `--var`. Compose reads the lines as they are, like `.env`. @param {string[]} lines */
export const assignments = (lines) => lines.map((line) => line.trim()).filter(Boolean);

/** @param {Draft} draft @param {string} namespace @param {string} fileName */
export function requestOf({ files: [main, ...further], ...draft }, namespace, fileName) {
  return {
    namespace,
    fileName,
    content: main.content,
    variables: draft.variables.split("\n"),
    projectName: draft.projectName.trim(),
    removeOrphans: Boolean(draft.removeOrphans),
    files: further.map(({ name, content }) => ({ name: name.trim(), content })),
    overrideFiles: further.filter(({ isOverride }) => isOverride).map(({ name }) => name.trim()),
    profiles: items(draft.profiles),
    baseRevision: draft.base?.number,
  };
}

/** @param {FileRequest} request @returns {Promise<Outcome>} */
export async function planCompose(request) {
  for (const { content } of [request, ...request.files]) checkSize(new Blob([content]));
  if (request.files.some(({ name }) => !name))
    throw new Error("A file has no name: enter the path by which the Compose file refers to it.");
  const { spec, changes = [], survival, ...problems } = await call("JobFileService/PlanComposeFile", request);
  return { ...problems, stack: spec && { spec, changes, survival }, isCompose: true };
}

/** The name may be in the file, so only the plan says which stack is meant. @param {FileRequest} request @returns {Promise<Outcome>} */
async function planPasted(request) {
  const outcome = await planCompose(request);
  if (!outcome.stack) return outcome;
  const { namespace, name } = outcome.stack.spec;
  const found = await call("StackService/GetStack", { namespace, name }).catch((error) => {
    if (ApiError.from(error).code !== "not_found") throw error;
  });
  return { ...outcome, stack: { ...outcome.stack, existing: found?.stack } };
}

/** @param {FileRequest} request @returns {Promise<Outcome>} */
export async function planFile(request) {
  const { namespace, fileName, content } = request;
  checkSize(new Blob([content]));
  if (looksLikeCompose(content)) return planPasted(request);
  const file = { namespace, fileName, content, variables: assignments(request.variables) };
  const { jobs: specs = [], errors, warnings, isCompose } = await call("JobFileService/ParseJobFile", file);
  if (isCompose) return planPasted(request);
  if (errors) return { errors };
  const jobs = [];
  for (const spec of inDependencyOrder(specs)) {
    try {
      jobs.push({ spec, plan: await call("JobService/PlanJob", { spec }) });
    } catch (error) {
      const violations = ApiError.from(error)
        .violations.slice(0, 100)
        .map((one) => ({ ...one, job: specs.indexOf(spec) }));
      if (!violations.length) throw error;
      return { errors: (await call("JobFileService/ParseJobFile", { ...file, violations })).errors };
    }
  }
  return { jobs, warnings };
}

/** @param {ApiError} error */
const whyRefused = (error) =>
  ["ETAG_MISMATCH", "JOB_EXISTS"].includes(error.reason ?? "")
    ? "The stack, a job or an image has changed since the plan. Plan again."
    : error.message;

/** Returns the warnings that the plan did not have. @param {PlannedStack} stack */
export async function applyStack({ spec, changes }) {
  const jobs = changes.filter((change) => change.kind === "job");
  // "0" stands for a job that does not exist.
  const etags = Object.fromEntries(jobs.map(({ name, job }) => [name, job?.etag ?? "0"]));
  const warningsOf = (/** @type {StackChange[]} */ all = []) => all.flatMap((change) => change.warnings ?? []);
  try {
    const applied = await write("StackService/ApplyStack", { spec, etags });
    return [...warningsOf(applied.changes), ...(applied.warnings ?? [])].filter(
      (warning) => !warningsOf(changes).includes(warning),
    );
  } catch (cause) {
    throw new Error(whyRefused(ApiError.from(cause)), { cause });
  }
}

/** Checks every job before it writes the first, and returns the warnings. @param {Planned[]} jobs */
export async function applyPlans(jobs) {
  const [applied, warnings] = /** @type {string[][]} */ ([[], []]);
  try {
    for (const { spec, plan } of jobs.slice(1))
      await call("JobService/ApplyJob", { spec, etag: plan.etag, validateOnly: true });
    for (const { spec, plan } of jobs) {
      warnings.push(...((await write("JobService/ApplyJob", { spec, etag: plan.etag })).warnings ?? []));
      applied.push(shortName(spec));
    }
  } catch (cause) {
    const why = whyRefused(ApiError.from(cause));
    throw new Error(applied.length ? `Only ${applied.join(", ")} was applied. ${why}` : why, { cause });
  }
  return warnings;
}
