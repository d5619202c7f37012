// A job's history, and the difference between any two versions.

import { revert } from "../actions/job.js";
import { ago, badge, bind, card, cli, code, muted, select } from "../components/basics.js";
import { versionDiff } from "../components/diff.js";
import { loaded } from "../components/states.js";
import { table } from "../components/table.js";
import { STALE, query } from "../data/api.js";
import { deploymentStatus } from "../data/status.js";
import { h } from "../lib/dom.js";
import { fullName } from "../lib/format.js";
import { retain } from "../lib/render.js";

/** @param {Job} job @param {string[]} numbers Newest first. */
function comparison(job, numbers) {
  const state = retain(["compare", fullName(job), numbers], () => ({ from: numbers[1], to: numbers[0] }));
  const choose = (/** @type {"from" | "to"} */ side) =>
    select(
      `Compare ${side}`,
      bind(state, side),
      numbers.map((number) => [number, `Version ${number}`]),
    );
  return card("Changes", h("div.padded", {}, versionDiff(job, Number(state.from), Number(state.to))), [
    cli("job", "diff", fullName(job), state.from, state.to),
    choose("from"),
    muted("to"),
    choose("to"),
  ]);
}

/** @param {Job} job */
export const versions = (job) =>
  loaded(
    query("JobService/ListJobVersions", { namespace: job.namespace, name: job.name, ...STALE }),
    ({ versions }) => [
      versions.length > 1 &&
        comparison(
          job,
          versions.map((one) => `${one.version}`),
        ),
      card(
        "History",
        table(
          "History",
          versions,
          [
            ["Version", (one) => one.version],
            ["Deployment", (one) => one.deployment && badge(deploymentStatus(one.deployment))],
            ["Runs", (one) => code(one.image)],
            ["Created", (one) => ago(one.createTime)],
            ["By", (one) => one.createdBy],
            ["Note", (one) => one.deployment?.reason ?? one.cause],
            ["Action", (one) => (one.version === job.version ? muted("current") : revert(job, one.version))],
          ],
          { key: (one) => `${one.version}` },
        ),
      ),
    ],
  );
