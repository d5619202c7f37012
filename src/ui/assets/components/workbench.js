// The two cards with which files are deployed: the editor, and the plan.

import { blankFile, fileOf, run, saveDraft } from "../data/drafts.js";
import { readFile } from "../data/submission.js";
import { h } from "../lib/dom.js";
import { count, shortName } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { VERBATIM, bind, card, checkbox, disclosure, field, notice } from "./basics.js";
import { announce } from "./dialog.js";
import { editor, goTo } from "./editor.js";
import { planView, stackPlanView } from "./plan.js";
import { empty, loaded } from "./states.js";
import { forecastNotice } from "./survival.js";

/** @import {Editing} from "../data/drafts.js" */

/** @param {Editing} editing */
export function keepDraft(editing) {
  if (!saveDraft(editing)) announce("The text is too large to survive a reload.");
}

/** @param {Editing} editing @param {string} mainName @param {boolean} isCompose */
function fileTabs(editing, mainName, isCompose) {
  const { files } = editing.draft;
  const add = () => (editing.shownFile = files.push(blankFile()) - 1);
  const tabs = files.map(({ name }, index) =>
    h(
      "button",
      { "aria-pressed": String(index === editing.shownFile), onclick: () => (editing.shownFile = index) },
      index ? name || "new file" : mainName,
    ),
  );
  return h("div.file-tabs", {}, tabs, isCompose && h("button.link", { key: "add", onclick: add }, "Add file"));
}

/** The name of a file that is not deployed yet, and ways to fill or remove it. @param {Editing} editing @param {string} mainName */
function fileSettings(editing, mainName) {
  const { draft, shownFile } = editing;
  const file = draft.files[shownFile];
  const isMain = shownFile === 0;
  if (shownFile < (draft.base?.files.length ?? 0)) return false;
  const open = (/** @type {{target: HTMLInputElement}} */ { target }) =>
    run(editing, "", async () => {
      const chosen = target.files?.[0];
      target.value = "";
      if (!chosen) return {};
      file.content = await readFile(chosen);
      // A further file may have a directory, which the browser does not reveal.
      if (isMain || !file.name) file.name = chosen.name;
      keepDraft(editing);
      return {};
    });
  const remove = () => {
    draft.files.splice(editing.shownFile--, 1);
    keepDraft(editing);
  };
  const placeholder = isMain ? mainName : "Its path, such as web.env";
  return h(
    "div.wrap.file-settings",
    {},
    h("input", { "aria-label": "File name", placeholder, ...VERBATIM, ...bind(file, "name") }),
    h("label.button", {}, "Open…", h("input.hidden", { type: "file", onchange: open })),
    !isMain && h("button.button", { onclick: remove }, "Remove file"),
    !isMain && /\.ya?ml$/.test(file.name) && checkbox(file, "isOverride", "Merge it as an override file"),
  );
}

/**
 * @param {Editing} editing
 * @param {{mainName: string, isCompose: boolean, isCurrent: boolean, example?: string, fields?: Child, footer: Child}} parts
 */
export function editorCard(editing, { mainName, isCompose, isCurrent, example, fields, footer }) {
  const { draft, shownFile, outcome } = editing;
  const file = draft.files[shownFile];
  const errors = isCurrent ? (outcome.errors ?? []).filter((problem) => fileOf(draft, problem) === shownFile) : [];
  // A text area drops carriage returns, which would make every line of the file a change.
  const oninput = (/** @type {{target: HTMLTextAreaElement}} */ { target }) =>
    (file.content = file.content.includes("\r\n") ? target.value.replaceAll("\n", "\r\n") : target.value);
  const rows = Math.min(8, Math.max(2, draft.variables.split("\n").length));
  return h(
    "section.card",
    { "aria-label": "Editor", oninput: () => keepDraft(editing) },
    fileTabs(editing, mainName, isCompose),
    fileSettings(editing, mainName),
    editor({ key: shownFile, placeholder: shownFile === 0 && example, value: file.content, oninput }, errors),
    h(
      "div.padded.stack",
      {},
      field(
        isCompose ? "Variables, as in a .env file" : "Variables, one NAME=VALUE per line",
        h("textarea", { rows, ...VERBATIM, ...bind(draft, "variables") }),
      ),
      isCompose &&
        h(
          "div.stack",
          {},
          h("div.pair", {}, fields, field("Profiles", h("input", { ...VERBATIM, ...bind(draft, "profiles") }))),
          checkbox(draft, "removeOrphans", "Remove the stack's services that are not in these files"),
        ),
    ),
    h("footer.spread", {}, footer),
  );
}

/** @param {Editing} editing @param {Tone} tone @param {Problem} problem */
function problemView(editing, tone, problem) {
  const index = fileOf(editing.draft, problem);
  const onclick = () => {
    editing.shownFile = index;
    goTo(problem);
  };
  const where = index > 0 ? ` of ${problem.file}` : "";
  return notice(
    tone,
    h("pre", {}, problem.rendered),
    index >= 0 && h("button.link", { onclick }, `Go to line ${problem.line}${where}`),
  );
}

/**
 * Errors stay while they are being fixed, but an edit withdraws the plan.
 * @param {Editing} editing
 * @param {{isCurrent: boolean, preface?: Child, footer: Child}} parts Both appear only with a plan.
 */
export function planCard(editing, { isCurrent, preface, footer }) {
  const { outcome } = editing;
  const { errors = [], warnings = [], notes = [] } = outcome;
  const { jobs, stack } = isCurrent ? outcome : {};
  const hasPlan = Boolean(jobs ?? stack);
  const problems = (/** @type {Tone} */ tone, /** @type {Problem[]} */ all) =>
    all.map((problem) => problemView(editing, tone, problem));
  // On a phone, the card is below the editor.
  const revealed = retain(["revealed outcome", editing.key], () => ({ outcome }));
  const updated = (/** @type {HTMLElement} */ element) => {
    if (revealed.outcome !== outcome) element.parentElement?.scrollIntoView({ block: "nearest" });
    revealed.outcome = outcome;
  };
  const result = () =>
    errors.length || hasPlan
      ? h(
          "div.padded.stack",
          { updated },
          problems("bad", errors),
          hasPlan && preface,
          jobs?.map(({ spec, plan }) => planView(shortName(spec), plan)),
          stack?.survival && forecastNotice(stack.survival),
          stack && stackPlanView(stack.changes),
          problems("warn", warnings),
          notes.length > 0 && disclosure(count(notes.length, "note"), problems("idle", notes)),
        )
      : empty("No plan yet", "A plan shows what would change and where the tasks would run. It changes nothing.");
  return card(errors.length ? "Errors" : stack ? `Plan for stack ${shortName(stack.spec)}` : "Plan", [
    editing.isBusy ? loaded({}, result) : result(),
    hasPlan && h("footer.spread", {}, footer),
  ]);
}
