// The files of a stack's revision, and the differences between two revisions.

import { projectOf, textsOf } from "../data/drafts.js";
import { getRevision, revisionWithFiles } from "../data/stacks.js";
import { h } from "../lib/dom.js";
import { shortDigests } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { bind, card, cli, code, muted, select } from "./basics.js";
import { missingPermission } from "./dialog.js";
import { changedEntries, textsDiff, versionDiff } from "./diff.js";
import { empty, loaded } from "./states.js";

/** Files are as confidential as secrets. @param {Named} stack */
export const filesObstacle = ({ namespace }) =>
  missingPermission(["write", "job", namespace]) ||
  missingPermission(["use", "secret", namespace]) ||
  missingPermission(["use", "config", namespace]);

/** @param {StackRevision[]} revisions @returns {[string, string][]} */
const choices = (revisions) => revisions.map(({ number }) => [String(number), `Revision ${number}`]);

/** @param {Named} stack @param {StackRevision} revision @param {(texts: Map<string, string>) => Child} view */
const withFiles = (stack, revision, view) =>
  revision.hasSources
    ? loaded(revisionWithFiles(stack, revision), ({ sources }) => view(textsOf(projectOf(sources))))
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

/** @param {Named} stack @param {StackRevision[]} revisions At least one. */
export function filesCard(stack, revisions) {
  const { namespace, name } = stack;
  const obstacle = filesObstacle(stack);
  if (obstacle) return empty("Access denied", obstacle);
  const state = retain(["stack files", namespace, name], () => ({ number: "" }));
  const chosen = revisions.find(({ number }) => String(number) === state.number) ?? revisions[0];
  const number = String(chosen.number);
  return card(
    "Files",
    withFiles(stack, chosen, (files) => h("div.stack.padded", {}, [...files].map(fileView))),
    [
      cli("compose", "-p", name, "-n", namespace, "history", number, "--sources"),
      select("Revision of the files", { ...bind(state, "number"), value: number }, choices(revisions)),
    ],
  );
}

/** What differs in a job, as far as revisions record it. That outlasts the job's versions. @param {RevisionJob} [old] @param {RevisionJob} [next] */
function jobChanges(old, next) {
  if (!old || !next) return [old ? "removed" : "added"];
  const [before, after] = [old, next].map(({ images = [] }) => images.map(shortDigests).join(", "));
  const [oldFiles, nextFiles] = [old, next].map(({ files = {} }) => new Map(Object.entries(files)));
  const changes = [
    ...(before === after ? [] : [`image ${before} → ${after}`]),
    ...changedEntries(oldFiles, nextFiles).map(({ path }) => `other content in ${path}`),
  ];
  return changes.length || old.version === next.version ? changes : ["updated"];
}

/** The fields are read only on request. @param {Job} job @param {number} from @param {number} to */
function jobFields(job, from, to) {
  const state = retain(["job fields", job.name, from, to], () => ({ isOpen: false }));
  const onclick = () => (state.isOpen = !state.isOpen);
  return [
    " ",
    h("button.link", { "aria-expanded": String(state.isOpen), onclick }, state.isOpen ? "Hide fields" : "Show fields"),
    state.isOpen && versionDiff(job, from, to),
  ];
}

/** One line for each job, secret and config that differs. @param {StackRevision} from @param {StackRevision} to @param {Job[]} jobs */
function objectDifferences(from, to, jobs) {
  const earlier = Math.min(Date.parse(from.createTime), Date.parse(to.createTime));
  const names = new Set([to, from].flatMap((revision) => revision.jobs?.map(({ name }) => name) ?? []));
  const jobLines = [...names].flatMap((name) => {
    const [old, next] = [from, to].map((revision) => revision.jobs?.find((job) => job.name === name));
    const changes = jobChanges(old, next);
    // A job that was deleted and created again has other versions under the same numbers.
    const job = jobs.find((one) => one.name === name && Date.parse(one.createTime) <= earlier);
    const fields = job && old && next && jobFields(job, old.version, next.version);
    return changes.length ? h("li", { key: name }, h("strong", {}, name), ": ", changes.join("; "), fields) : [];
  });
  const dataLines = /** @type {const} */ (["secret", "config"]).flatMap((kind) => {
    const [old, next] = [from, to].map(
      (revision) => new Map(Object.entries(revision[`${kind}s`] ?? {}).map(([name, version]) => [name, `${version}`])),
    );
    const effect = (/** @type {FieldDiff} */ entry) => (!entry.old ? "added" : entry.new ? "another value" : "removed");
    return changedEntries(old, next).map((entry) => h("li", {}, muted(`${kind} `), `${entry.path}: ${effect(entry)}`));
  });
  const lines = [...jobLines, ...dataLines];
  return h("ul.field.change.breakable", {}, lines.length ? lines : h("li.muted", {}, "No service differs."));
}

/** @param {Named} stack @param {StackRevision} from @param {StackRevision} to */
function fileDifferences(stack, from, to) {
  const obstacle = filesObstacle(stack);
  if (obstacle) return muted("The files are not compared. ", obstacle);
  return withFiles(stack, from, (before) => withFiles(stack, to, (after) => textsDiff(before, after)));
}

/** Reading files is audited, so it waits until the user asks. @param {Named} stack @param {StackRevision[]} revisions At least two. @param {Job[]} jobs */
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
