// Differences between two job specs, or two texts.

import { STALE, query } from "../data/api.js";
import { h } from "../lib/dom.js";
import { count, shortDigests } from "../lib/format.js";
import { hunks } from "../lib/line-diff.js";
import { retain } from "../lib/render.js";
import { withoutSopsMetadata } from "../lib/sops.js";
import { code, disclosure, muted } from "./basics.js";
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
        field.old && h("del.bad", {}, shortDigests(field.old)),
        field.new && h("ins.good", {}, shortDigests(field.new)),
      ),
    ),
  );
}

/** Fields that Quorate derives from others, such as hashes and the names of uploads. */
const INTERNAL_FIELD = /\bquorate\.|\.mountOptions\b|^(secrets|configs)\b/;
const MAX_OPEN_FIELDS = 4;

/** The first fields that the user has written, with all others one click away. @param {FieldDiff[]} [fields] */
export function shortDiff(fields) {
  if (!fields) return diff(fields);
  const open = fields.filter(({ path }) => !INTERNAL_FIELD.test(path)).slice(0, MAX_OPEN_FIELDS);
  const closed = fields.filter((field) => !open.includes(field));
  return [
    open.length > 0 && diff(open),
    closed.length > 0 && disclosure(count(closed.length, open.length ? "more field" : "internal field"), diff(closed)),
  ];
}

/** @param {Map<string, string>} before @param {Map<string, string>} after @returns {FieldDiff[]} */
export const changedEntries = (before, after) =>
  [...new Set([...after.keys(), ...before.keys()])]
    .map((path) => ({ path, old: before.get(path), new: after.get(path) }))
    .filter((entry) => entry.old !== entry.new);

/** @param {Named} job @param {number} fromVersion @param {number} toVersion */
export const versionDiff = ({ namespace, name }, fromVersion, toVersion) =>
  loaded(query("JobService/DiffJobVersions", { namespace, name, fromVersion, toVersion, ...STALE }), (response) =>
    diff(response.diff),
  );

function textDiff(before = "", after = "") {
  const rows = hunks(withoutSopsMetadata(before), withoutSopsMetadata(after)).flatMap((lines) => [
    h("small.muted", {}, `Line ${lines[0].number}`),
    ...lines.map(({ kind, text }) => h(LINE_ELEMENTS[kind], {}, text)),
  ]);
  if (!rows.length) return muted(before && after ? "Only its SOPS metadata differs." : "It is empty.");
  const omitted = rows.length - MAX_LINES;
  return h(
    "div.diff.lines",
    {},
    rows.slice(0, MAX_LINES),
    omitted > 0 && muted(`${count(omitted, "further line")} not shown`),
  );
}

/** The texts that differ. @param {Map<string, string>} before @param {Map<string, string>} after By name. */
export function textsDiff(before, after) {
  const changed = changedEntries(before, after);
  if (!changed.length) return muted("No file or variable differs.");
  // Comparing is too slow for every render.
  return retain(["texts diff", changed], () =>
    changed.map(({ path, old, new: next }) =>
      h("div.field", { key: path }, h("h3", {}, code(path)), textDiff(old, next)),
    ),
  );
}
