// The files of a stack's revision, and the differences between two revisions.

import { getRevision, revisionWithFiles } from "../data/stacks.js";
import { h } from "../lib/dom.js";
import { retain } from "../lib/render.js";
import { bind, card, cli, code, muted, select } from "./basics.js";
import { guardedButton, missingPermission } from "./dialog.js";
import { diff, textDiff, versionDiff } from "./diff.js";
import { empty, loaded } from "./states.js";

/** Files are as confidential as secrets. @param {Named} stack */
const filesObstacle = ({ namespace }) =>
  missingPermission(["write", "job", namespace]) ||
  missingPermission(["use", "secret", namespace]) ||
  missingPermission(["use", "config", namespace]);

/** @param {StackRevision[]} revisions @returns {[string, string][]} */
const choices = (revisions) => revisions.map(({ number }) => [String(number), `Revision ${number}`]);

/** The text of each file, by name. @param {StackSources} sources */
function texts({ files = [], variables = {} }) {
  const all = new Map(files.map(({ name, content = "" }) => [name, content]));
  const assignments = Object.entries(variables).map(([name, value]) => `${name}=${value}\n`);
  return assignments.length ? all.set("(variables)", assignments.sort().join("")) : all;
}

/** @param {Named} stack @param {StackRevision} revision @param {(texts: Map<string, string>) => Child} view */
const withFiles = (stack, revision, view) =>
  revision.hasSources
    ? loaded(revisionWithFiles(stack, revision), ({ sources = {} }) => view(texts(sources)))
    : empty(`The files of revision ${revision.number} are not stored`);

/** @param {[string, string]} file */
function fileView([name, text]) {
  const numbers = text
    .replace(/\n$/, "")
    .split("\n")
    .map((_, index) => index + 1);
  return h(
    "div.field",
    { key: name },
    h("h3", {}, code(name)),
    h("div.file", { tabindex: 0 }, h("pre.muted", { "aria-hidden": "true" }, numbers.join("\n")), h("pre", {}, text)),
  );
}

/** Each read is audited, so there is none until the user asks. @param {Named} stack @param {StackRevision[]} revisions */
export function filesCard(stack, revisions) {
  const { namespace, name } = stack;
  const state = retain(["stack files", namespace, name], () => ({ number: "" }));
  const chosen = revisions.find(({ number }) => String(number) === state.number);
  const toggle = () => (state.number = chosen ? "" : String(revisions[0].number));
  return card(
    "Files",
    chosen && withFiles(stack, chosen, (files) => h("div.stack.padded", {}, [...files].map(fileView))),
    [
      chosen && cli("compose", "-p", name, "-n", namespace, "history", state.number, "--sources"),
      chosen && select("Revision of the files", bind(state, "number"), choices(revisions)),
      guardedButton(chosen ? "Hide files" : "Show files", !chosen && filesObstacle(stack), toggle, { key: "toggle" }),
    ],
  );
}

/** @param {Map<string, string>} before @param {Map<string, string>} after @returns {FieldDiff[]} */
const changedEntries = (before, after) =>
  [...new Set([...after.keys(), ...before.keys()])]
    .map((path) => ({ path, old: before.get(path), new: after.get(path) }))
    .filter((entry) => entry.old !== entry.new);

/** What a revision records, which outlasts the versions of its jobs. @param {StackRevision} revision */
function contents({ commit, jobs = [], secrets = {}, configs = {} }) {
  /** @type {Map<string, string>} */
  const all = new Map(commit ? [["commit", commit]] : []);
  for (const { name, version, images = [], files = {} } of jobs) {
    all.set(`job ${name}`, [`version ${version}`, ...images].join(", "));
    for (const [path, upload] of Object.entries(files)) all.set(`${path} of ${name}`, upload);
  }
  for (const [name, version] of Object.entries(secrets)) all.set(`secret ${name}`, `version ${version}`);
  for (const [name, version] of Object.entries(configs)) all.set(`config ${name}`, `version ${version}`);
  return all;
}

/** @param {StackRevision} from @param {StackRevision} to @param {Job[]} jobs */
function objectDifferences(from, to, jobs) {
  const entries = changedEntries(contents(from), contents(to));
  const earlier = Math.min(Date.parse(from.createTime), Date.parse(to.createTime));
  const fields = jobs.map((job) => {
    const [old, next] = [from, to].map((revision) => revision.jobs?.find(({ name }) => name === job.name)?.version);
    // A job that was deleted and created again has other versions under the same numbers.
    const isSameJob = Date.parse(job.createTime) <= earlier;
    if (!old || !next || old === next || !isSameJob) return false;
    return h("div.field.change", { key: job.name }, h("h3", {}, job.name), versionDiff(job, old, next));
  });
  return [h("div.change", {}, diff(entries.length ? entries : undefined)), fields];
}

/** @param {Named} stack @param {StackRevision} from @param {StackRevision} to */
function fileDifferences(stack, from, to) {
  const obstacle = filesObstacle(stack);
  if (obstacle) return muted("The files are not compared. ", obstacle);
  const compare = (/** @type {Map<string, string>} */ before, /** @type {Map<string, string>} */ after) => {
    const changed = changedEntries(before, after);
    if (!changed.length) return muted("No file differs.");
    return changed.map((file) =>
      h("div.field", { key: file.path }, h("h3", {}, code(file.path)), textDiff(file.old, file.new)),
    );
  };
  return withFiles(stack, from, (before) =>
    withFiles(stack, to, (after) => retain(["file differences", from, to], () => compare(before, after))),
  );
}

/** @param {Named} stack @param {StackRevision[]} revisions At least two. @param {Job[]} jobs */
export function differencesCard(stack, revisions, jobs) {
  const state = retain(["stack differences", stack.namespace, stack.name], () => ({ from: "", to: "" }));
  const [from, to] = [state.from, state.to].map((chosen) => revisions.find(({ number }) => String(number) === chosen));
  const isOpen = from && to;
  const onclick = () => {
    state.from = isOpen ? "" : String(revisions[1].number);
    state.to = String(revisions[0].number);
  };
  const body =
    isOpen &&
    h(
      "div.stack.padded",
      {},
      h("div.stack.change", {}, fileDifferences(stack, from, to)),
      loaded(getRevision(stack, from), (old) =>
        loaded(getRevision(stack, to), (next) => objectDifferences(old.revision, next.revision, jobs)),
      ),
    );
  return card("Differences", body, [
    isOpen && [
      select("Compare from", bind(state, "from"), choices(revisions)),
      muted("→"),
      select("Compare to", bind(state, "to"), choices(revisions)),
    ],
    h("button.button", { key: "toggle", onclick }, isOpen ? "Hide differences" : "Compare revisions"),
  ]);
}
