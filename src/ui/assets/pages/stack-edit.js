// Edit the files and variables of a deployed stack, see the plan, and deploy it.

import { editSource } from "../actions/edit-source.js";
import { ago, card, muted, notice } from "../components/basics.js";
import { announce, obstacle } from "../components/dialog.js";
import { textsDiff } from "../components/diff.js";
import { submitLink } from "../components/jobs.js";
import { filesObstacle } from "../components/revisions.js";
import { stackHref } from "../components/stacks.js";
import { empty, loaded } from "../components/states.js";
import { editorCard, keepDraft, planCard } from "../components/workbench.js";
import { discardDraft, findEditing, isEdited, projectOf, rebase, run, startEditing, textsOf } from "../data/drafts.js";
import { listRevisions, revisionWithFiles } from "../data/stacks.js";
import { applyStack, planCompose, requestOf } from "../data/submission.js";
import { h } from "../lib/dom.js";
import { fullName, shortName } from "../lib/format.js";

/** @import {Base, Editing, Project} from "../data/drafts.js" */
/** @import {PlannedStack} from "../data/submission.js" */

/** @param {Named} stack */
const draftKey = (stack) => `stack ${fullName(stack)}`;

/** Whether the user has changed the stack's files, and not deployed that. @param {Named} stack */
export function hasDraft(stack) {
  const editing = findEditing(draftKey(stack));
  return editing !== undefined && isEdited(editing.draft);
}

/** A stack that was removed and deployed again counts from 1 again. @param {StackRevision} revision @param {Base} base */
const isNewer = (revision, base) =>
  revision.number > base.number || Date.parse(revision.createTime) > Date.parse(base.createTime);

/** @param {Project} deployed @param {StackRevision} revision @returns {Base} */
const baseOf = (deployed, { number, createTime }) => ({ ...deployed, number, createTime });

/** @param {Named} stack @param {Project} project @param {Base} base */
const begin = (stack, project, base) =>
  startEditing(draftKey(stack), {
    ...structuredClone(project),
    projectName: stack.name,
    removeOrphans: "",
    base,
  });

/** What someone else has deployed since the edit began. @param {Named} stack @param {Editing} editing @param {Base} base @param {StackRevision} newest */
function conflictCard(stack, editing, base, newest) {
  /** @param {Project} theirs @param {Child} comparison */
  const view = (theirs, comparison) => {
    const { project, overlaps } = rebase(base, editing.draft, theirs);
    const effect = overlaps.length
      ? `You have both changed the same lines of ${overlaps.join(" and ")}. If you continue, your lines replace theirs.`
      : "If you continue, your edits are repeated on that revision.";
    const onclick = () => keepDraft(begin(stack, project, baseOf(theirs, newest)));
    return [
      h(
        "div.padded.stack",
        {},
        notice(
          "warn",
          h("strong", {}, `${newest.author} has deployed revision ${newest.number} `, ago(newest.createTime)),
          `You are editing revision ${base.number}. Your text is kept. ${effect}`,
        ),
        comparison,
      ),
      h("footer.spread", {}, h("button.button.primary", { onclick }, `Continue from revision ${newest.number}`)),
    ];
  };
  const withFiles = (/** @type {{sources?: StackSources}} */ { sources }) =>
    view(projectOf(sources), textsDiff(textsOf(base), textsOf(projectOf(sources))));
  return card(
    "Changed meanwhile",
    newest.hasSources
      ? loaded(revisionWithFiles(stack, newest), withFiles)
      : view(base, muted("Its files are not stored, so deploying yours undoes it.")),
  );
}

/** @param {Editing} editing @param {PlannedStack} planned */
async function deploy(editing, planned) {
  announce([`Stack ${shortName(planned.spec)} was accepted.`, ...(await applyStack(planned))].join(" "));
  discardDraft(editing);
  location.hash = stackHref(planned.spec);
  return {};
}

/** @param {Named} stack @param {Editing} editing @param {Base} base @param {StackRevision} newest */
function workbench(stack, editing, base, newest) {
  const { draft, outcome } = editing;
  const mainName = draft.files[0].name;
  const request = requestOf(draft, stack.namespace, mainName);
  const input = JSON.stringify(request);
  const isCurrent = outcome.input === input;
  // While the page is busy, the newer revision may be its own.
  const isOutdated = isNewer(newest, base) && !editing.isBusy;
  const planned = isCurrent && !isOutdated ? outcome.stack : undefined;
  const why = obstacle(["write", "job", stack.namespace]);
  const plan = () => run(editing, input, () => planCompose(request));
  const confirm = () => planned && run(editing, input, () => deploy(editing, planned));
  const discard = () => discardDraft(editing);
  return [
    why && notice("warn", why),
    h(
      "div.columns.workbench",
      {},
      editorCard(editing, {
        mainName,
        isCompose: true,
        isCurrent,
        footer: [
          isEdited(draft)
            ? h("button.link", { onclick: discard }, "Discard my changes")
            : muted(`The files of revision ${base.number}`),
          h(
            planned ? "button.button" : "button.button.primary",
            { key: "plan", disabled: Boolean(why) || isOutdated, onclick: plan },
            "Plan",
          ),
        ],
      }),
      isOutdated
        ? conflictCard(stack, editing, base, newest)
        : planCard(editing, {
            isCurrent,
            preface: planned && h("div.stack.change", {}, textsDiff(textsOf(base), textsOf(draft))),
            footer: h(
              "button.button.primary",
              { disabled: editing.isBusy || Boolean(why), onclick: confirm },
              "Deploy",
            ),
          }),
    ),
  ];
}

/** @param {Named} stack @param {StackRevision} [newest] */
function editRevision(stack, newest) {
  const editing = findEditing(draftKey(stack));
  const base = editing?.draft.base;
  const isWorthKeeping = editing && base && newest && (isEdited(editing.draft) || !isNewer(newest, base));
  if (isWorthKeeping) return workbench(stack, editing, base, newest);
  const notStored = () => empty("The files of this stack are not stored", "Submit them to change it.", submitLink());
  if (!newest?.hasSources) return notStored();
  return loaded(revisionWithFiles(stack, newest), ({ sources }) => {
    const deployed = projectOf(sources);
    if (!deployed.files.length) return notStored();
    const first = baseOf(deployed, newest);
    return workbench(stack, begin(stack, deployed, first), first, newest);
  });
}

/** @param {Named} stack @param {Source} [source] */
export function editView(stack, source) {
  if (source)
    return empty("This stack follows Git", "Push a commit to change its files. Its variables are in its source.", [
      editSource(source, "Edit source"),
    ]);
  const why = filesObstacle(stack);
  if (why) return empty("Access denied", why);
  return loaded(listRevisions(stack), (revisions) => editRevision(stack, revisions[0]));
}
