// Differences between two job specs, or two texts.

import { STALE, query } from "../data/api.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { hunks } from "../lib/line-diff.js";
import { code, muted } from "./basics.js";
import { empty, loaded } from "./states.js";

const MAX_LINES = 2000;
const LINE_ELEMENTS = { same: "samp", removed: "del.bad", added: "ins.good" };

/** @param {FieldDiff[]} [fields] */
export function diff(fields) {
  if (!fields) return empty("No field differs");
  return h(
    "ul.diff",
    {},
    fields.map((field) =>
      h(
        "li",
        {},
        h("div.wrap", {}, code(field.path), field.replacesTasks && muted("replaces tasks")),
        field.old && h("del.bad", {}, field.old),
        field.new && h("ins.good", {}, field.new),
      ),
    ),
  );
}

/** @param {Named} job @param {number} fromVersion @param {number} toVersion */
export const versionDiff = ({ namespace, name }, fromVersion, toVersion) =>
  loaded(query("JobService/DiffJobVersions", { namespace, name, fromVersion, toVersion, ...STALE }), (response) =>
    diff(response.diff),
  );

export function textDiff(before = "", after = "") {
  const rows = hunks(before, after).flatMap((lines) => [
    h("small.muted", {}, `Line ${lines[0].number}`),
    ...lines.map(({ kind, text }) => h(LINE_ELEMENTS[kind], {}, text)),
  ]);
  const omitted = rows.length - MAX_LINES;
  return h(
    "div.diff.lines",
    {},
    rows.slice(0, MAX_LINES),
    omitted > 0 && muted(`${count(omitted, "further line")} not shown`),
  );
}
