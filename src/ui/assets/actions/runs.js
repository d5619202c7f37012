// Starts and pauses the runs of a periodic or parameterized job.

import { bind, field } from "../components/basics.js";
import { action } from "../components/dialog.js";
import { h } from "../lib/dom.js";
import { fullName, shortName } from "../lib/format.js";

/** @param {Job} job */
const runNow = (job) =>
  action("Run now", ["write", "job", job.namespace], (input) => {
    const { parameters = [], periodic } = job.spec.jobOptions ?? {};
    for (const one of parameters) input[`param.${one.name}`] ??= one.default ?? "";
    const values = parameters.map(({ name }) => [name, input[`param.${name}`]]);
    return {
      title: `Run ${shortName(job)} now`,
      body: [
        h("p", {}, periodic ? "Starts one run, in addition to the schedule." : "Starts one run."),
        parameters.map(({ name, required }) => field(name, h("input", { required, ...bind(input, `param.${name}`) }))),
      ],
      command: [
        "job",
        periodic && !values.length ? "trigger" : "dispatch",
        fullName(job),
        ...values.flatMap((pair) => ["-p", pair.join("=")]),
      ],
      method: "BatchService/DispatchJob",
      request: { namespace: job.namespace, name: job.name, parameters: Object.fromEntries(values) },
    };
  });

/** @param {Job} job @param {"Pause" | "Resume"} verb */
const control = (job, verb) =>
  action(verb, ["write", "job", job.namespace], () => ({
    title: `${verb} the schedule of ${shortName(job)}`,
    body: "Runs that are due during a pause never start. Runs in progress continue.",
    command: ["job", verb.toLowerCase(), fullName(job)],
    method: "BatchService/PauseJob",
    request: { namespace: job.namespace, name: job.name, resume: verb === "Resume" },
  }));

/** A payload needs the command line. @param {Job} job @param {TemplateStatus} template */
export const runActions = (job, { paused }) =>
  job.status === "JOB_STATUS_ACTIVE" && [
    !job.spec.jobOptions?.payload?.required && runNow(job),
    job.spec.jobOptions?.periodic && control(job, paused ? "Resume" : "Pause"),
  ];
