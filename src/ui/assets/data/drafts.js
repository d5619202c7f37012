// Files that a user is editing. A draft survives navigation, a reload and an expired login.

import { merge } from "../lib/line-diff.js";
import { redraw } from "../lib/render.js";
import { variablesText } from "../lib/variables.js";

/** @import {Outcome} from "./submission.js" */

/** @typedef {{name: string, content: string, isOverride: string}} DraftFile */
/** The first file is the main one. @typedef {{files: DraftFile[], variables: string, profiles: string}} Project */
/** The revision that an edit began with. @typedef {Project & {number: number, createTime: string}} Base */
/** @typedef {Project & {projectName: string, removeOrphans: string, base?: Base}} Draft */
/** `outcome.input` is the draft that the outcome belongs to. @typedef {{key: string, draft: Draft, shownFile: number, outcome: Outcome & {input?: string}, isBusy: boolean}} Editing */

/** @type {Map<string, Editing>} */
const editings = new Map();

/** @returns {DraftFile} */
export const blankFile = () => ({ name: "", content: "", isOverride: "" });

/** @param {string} key @param {Draft} draft */
export function startEditing(key, draft) {
  /** @type {Editing} */
  const editing = { key, draft, shownFile: 0, outcome: {}, isBusy: false };
  editings.set(key, editing);
  return editing;
}

/** @param {string} key */
export function findEditing(key) {
  const saved = !editings.has(key) && sessionStorage.getItem(`draft of ${key}`);
  return saved ? startEditing(key, JSON.parse(saved)) : editings.get(key);
}

/** Returns whether it fits into the browser's storage. @param {Editing} editing */
export function saveDraft({ key, draft }) {
  try {
    sessionStorage.setItem(`draft of ${key}`, JSON.stringify(draft));
    return true;
  } catch {
    return false;
  }
}

/** @param {Editing} editing */
export function discardDraft({ key }) {
  editings.delete(key);
  sessionStorage.removeItem(`draft of ${key}`);
}

/** Makes the result or the error of `work` the outcome for `input`. @param {Editing} editing @param {string} input @param {() => Promise<Outcome>} work */
export async function run(editing, input, work) {
  if (editing.isBusy) return;
  editing.isBusy = true;
  const outcome = await work().catch((error) => /** @type {Outcome} */ ({ errors: [{ rendered: error.message }] }));
  Object.assign(editing, { outcome: { ...outcome, input }, isBusy: false });
  const faulty = outcome.errors?.map((problem) => fileOf(editing.draft, problem)).find((index) => index >= 0);
  editing.shownFile = faulty ?? editing.shownFile;
  redraw();
}

/** The index of the file that has the problem's line, or -1. @param {Project} project @param {Problem} problem */
export function fileOf({ files }, { file, line }) {
  if (!line) return -1;
  const plain = (/** @type {string} */ name) => name.trim().replace(/^\.\//, "");
  return file ? files.findIndex(({ name }) => plain(name) === plain(file)) : 0;
}

/** The Compose files come first, in the order in which they are merged. @param {StackSources} [sources] @returns {Project} */
export function projectOf({ files = [], composeFiles, variables, profiles = [] } = {}) {
  const merged = composeFiles ?? files.slice(0, 1).map(({ name }) => name);
  const ordered = [
    ...merged.flatMap((name) => files.find((file) => file.name === name) ?? []),
    ...files.filter(({ name }) => !merged.includes(name)),
  ];
  return {
    files: ordered.map(({ name, content = "" }) => ({
      name,
      content,
      isOverride: merged.indexOf(name) > 0 ? "on" : "",
    })),
    variables: variablesText(variables),
    profiles: profiles.join(", "),
  };
}

/** Everything that a project consists of as texts, by name. @param {Project} project */
export function textsOf({ files, variables, profiles }) {
  const texts = new Map(files.map(({ name, content }) => [name, content]));
  const overrides = files.filter(({ isOverride }) => isOverride).map(({ name }) => name);
  if (variables) texts.set("(variables)", variables);
  if (profiles) texts.set("(profiles)", profiles);
  if (overrides.length) texts.set("(override files)", overrides.join(", "));
  return texts;
}

/** @param {Draft} draft */
export const isEdited = (draft) =>
  !draft.base || JSON.stringify([...textsOf(draft)]) !== JSON.stringify([...textsOf(draft.base)]);

/**
 * Repeats the edits from `base` to `mine` on a newer project. Where both have changed the same lines, mine stay.
 * @param {Project} base
 * @param {Project} mine
 * @param {Project} theirs
 * @returns {{project: Project, overlaps: string[]}}
 */
export function rebase(base, mine, theirs) {
  /** @type {string[]} */
  const overlaps = [];
  /** @type {(name: string, ...texts: [string, string, string]) => string} */
  const merged = (name, ...texts) => {
    const { text, hasOverlap } = merge(...texts);
    if (hasOverlap) overlaps.push(name);
    return text;
  };
  const names = new Set([...theirs.files, ...mine.files].map(({ name }) => name));
  const files = [...names].flatMap((name) => {
    const [old, my, their] = [base, mine, theirs].map(({ files }) => files.find((file) => file.name === name));
    if (my && their) return { ...their, content: merged(name, old?.content ?? "", my.content, their.content) };
    const isRemovedByThem = old && !their;
    if (isRemovedByThem && my?.content === old.content) return [];
    if (isRemovedByThem) overlaps.push(name);
    return { ...blankFile(), ...(my ?? their) };
  });
  const variables = merged("the variables", base.variables, mine.variables, theirs.variables);
  const profiles = merged("the profiles", base.profiles, mine.profiles, theirs.profiles);
  return { project: { files, variables, profiles }, overlaps };
}
