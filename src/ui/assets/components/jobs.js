// Jobs as a table.

import { isBatch, isTemplate, jobStatus, jobType, severity } from "../data/status.js";
import { jobVerdicts, objects } from "../data/store.js";
import { h } from "../lib/dom.js";
import { fullName, natural, shortName } from "../lib/format.js";
import { ago, badge, cli, href, jobLink, meter } from "./basics.js";
import { empty } from "./states.js";
import { listing } from "./table.js";

/** @typedef {{job: Job} & ReturnType<typeof jobStatus>} JobRow */

/** The jobs with their status, the worst first. @returns {Loadable<JobRow[]>} */
export function jobRows() {
  const { data, error } = objects("job");
  const verdicts = jobVerdicts().data;
  const rows = data?.map((job) => ({ job, ...jobStatus(job, verdicts) }));
  return {
    data: rows?.sort((a, b) => severity(a) - severity(b) || natural(shortName(a.job), shortName(b.job))),
    error,
  };
}

/** @param {Job} job */
export const imageOf = (job) =>
  Object.values(job.spec.containers)
    .map((container) => container.image ?? container.command?.[0])
    .join(", ");

/** @param {Job} job */
export const stackLink = ({ namespace, spec }) =>
  spec.jobOptions?.stack &&
  h("a.name", { href: href("stacks", namespace, spec.jobOptions.stack) }, spec.jobOptions.stack);

/** @param {number} done @param {number} total @param {string} unit @param {Tone} tone */
export const progress = (done, total, unit, tone) =>
  h("span.progress", {}, meter(done, total, tone), `${done}/${total} ${unit}`);

/** @param {JobRow} row */
export function jobProgress({ job, tone, word }) {
  if (isTemplate(job)) return "";
  const { ready = 0, desired = 0, succeeded = 0 } = job.counts;
  if (word === "exited") return progress(desired, desired, "exited", tone);
  return isBatch(job)
    ? progress(succeeded, job.spec.batch?.completions ?? succeeded + desired, "done", tone)
    : progress(ready, desired, "ready", tone);
}

export const submitLink = () => h("a.button.primary", { href: href("submit") }, "Submit a file");

export const noJobs = () =>
  empty("No jobs yet", "Submit a job file or a Compose file here, or deploy a project from its directory.", [
    submitLink(),
    cli("compose", "up"),
  ]);

/** @param {Loadable<JobRow[]>} rows */
export const jobTable = (rows) =>
  listing("Jobs", rows, {
    key: ({ job }) => fullName(job),
    search: ({ job, word }) => [
      word,
      jobType(job),
      imageOf(job),
      ...Object.entries(job.spec.labels ?? {}).map((label) => label.join("=")),
    ],
    none: noJobs(),
    columns: [
      ["Job", ({ job }) => jobLink(job), ({ job }) => shortName(job)],
      ["Status", badge, severity],
      ["Tasks", jobProgress, ({ job }) => job.counts.desired ?? 0],
      ["Type", ({ job }) => jobType(job), ({ job }) => jobType(job)],
      ["Version", ({ job }) => job.version],
      ["Image or program", ({ job }) => h("code.clip", { title: imageOf(job) }, imageOf(job))],
      ["Changed", ({ job }) => ago(job.updateTime), ({ job }) => Date.parse(job.updateTime)],
    ],
  });
