// Differences between two job specs.

import { STALE, query } from "../data/api.js";
import { h } from "../lib/dom.js";
import { code, muted } from "./basics.js";
import { empty, loaded } from "./states.js";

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
