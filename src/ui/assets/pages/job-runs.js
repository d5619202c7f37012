// The schedule and runs of a periodic or parameterized job.

import { ago, badge, chips, code, jobLink, notice } from "../components/basics.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { list } from "../data/api.js";
import { h } from "../lib/dom.js";
import { count, duration, word } from "../lib/format.js";

/** @type {Record<string, Tone>} */
const TONES = { active: "busy", complete: "good", failed: "bad" };

/** @param {Job} job @param {TemplateStatus} [template] */
export function scheduleFacts({ spec }, { paused, nextTime } = {}) {
  const periodic = spec.jobOptions?.periodic;
  const next =
    nextTime &&
    h("time", { datetime: nextTime, title: nextTime }, `in ${duration((Date.parse(nextTime) - Date.now()) / 1000)}`);
  return {
    Schedule: periodic && [code(periodic.cron.join("; ")), ` ${periodic.timeZone ?? "UTC"}`],
    "Next run": paused ? badge({ word: "paused", tone: "warn" }) : next,
  };
}

/** @param {TemplateStatus} template */
export const scheduleNotices = ({ error, skipped, lastSkipTime, lastSkipReason }) => [
  error && notice("bad", error),
  skipped &&
    notice(
      "warn",
      h(
        "span",
        {},
        `${count(Number(skipped), "run")} skipped, most recently `,
        ago(lastSkipTime),
        `: ${lastSkipReason}`,
      ),
    ),
];

/** @param {Job} job */
export function runs({ namespace, name }) {
  const { data, error } = list("BatchService/ListRuns", { namespace, name }, (page) => page.runs);
  return listing(
    "Runs",
    { data: data?.toReversed(), error },
    {
      key: (run) => run.name,
      search: (run) => [word(run.status), ...Object.entries(run.parameters ?? {}).map((pair) => pair.join("="))],
      none: empty("No runs", "Each run is a job of its own, with its tasks and logs."),
      columns: [
        ["Run", jobLink],
        ["Status", ({ status }) => badge({ word: word(status), tone: TONES[word(status)] ?? "idle" })],
        ["Trigger", (run) => (run.scheduled ? "schedule" : "manual")],
        ["Started", (run) => ago(run.createTime)],
        ["Took", (run) => run.endTime && duration((Date.parse(run.endTime) - Date.parse(run.createTime)) / 1000)],
        ["Parameters", (run) => chips(run.parameters)],
        ["Reason", (run) => run.failureReason],
      ],
    },
  );
}
