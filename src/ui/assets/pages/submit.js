// Paste a job file or a Compose project, see its plan, and apply it.

import { VERBATIM, bind, checkbox, cli, field, heading, href, notice } from "../components/basics.js";
import { announce, obstacle } from "../components/dialog.js";
import { stackHref } from "../components/stacks.js";
import { editorCard, keepDraft, planCard } from "../components/workbench.js";
import { blankFile, findEditing, run, startEditing } from "../data/drafts.js";
import { namespace } from "../data/session.js";
import { getSource } from "../data/sources.js";
import { applyPlans, applyStack, assignments, looksLikeCompose, planFile, requestOf } from "../data/submission.js";
import { h } from "../lib/dom.js";
import { count, shortName } from "../lib/format.js";
import { retain } from "../lib/render.js";

/** @import {Editing} from "../data/drafts.js" */
/** @import {FileRequest, Planned, PlannedStack} from "../data/submission.js" */

const EXAMPLE = "name: shop\nservices:\n  web:\n    image: nginx:1.27\n    ports: [8080:80]";

const currentEditing = () =>
  findEditing("submit") ??
  startEditing("submit", { files: [blankFile()], variables: "", profiles: "", projectName: "", removeOrphans: "" });

/** @param {Planned[]} jobs */
async function apply(jobs) {
  announce([`Applied ${count(jobs.length, "job")}.`, ...(await applyPlans(jobs))].join(" "));
  location.hash = jobs.length === 1 ? href("jobs", jobs[0].spec.namespace, jobs[0].spec.name) : href("jobs");
  return {};
}

/** It replaces only the revision that the user has confirmed, and otherwise expects none. @param {Editing} editing @param {PlannedStack} stack */
async function deploy(editing, stack) {
  const baseRevision = Number(stack.existing?.revision ?? 0);
  const spec = { ...stack.spec, baseRevision };
  announce([`Stack ${shortName(spec)} was accepted.`, ...(await applyStack({ ...stack, spec }))].join(" "));
  location.hash = stackHref(spec);
  // Removal is chosen for each deployment.
  editing.draft.removeOrphans = "";
  keepDraft(editing);
  return {};
}

/** The command lines that plan and apply the file. @param {FileRequest} request @param {boolean} isCompose */
function commands({ fileName, namespace, variables, projectName, removeOrphans, overrideFiles, profiles }, isCompose) {
  const where = namespace ? ["-n", namespace] : [];
  if (!isCompose) {
    const args = [fileName, ...where, ...assignments(variables).flatMap((pair) => ["--var", pair])];
    return { plan: ["plan", ...args], apply: ["run", ...args] };
  }
  const project = [
    ...[fileName, ...overrideFiles].flatMap((name) => ["-f", name]),
    ...profiles.flatMap((name) => ["--profile", name]),
    ...(projectName ? ["-p", projectName] : []),
  ];
  const up = ["compose", ...project, ...where, "up", ...(removeOrphans ? ["--remove-orphans"] : [])];
  return { plan: [...up, "--dry-run"], apply: up };
}

/** @param {Stack} stack @param {{isConfirmed: string}} choice */
const replacementNotice = (stack, choice) =>
  notice(
    "warn",
    h("strong", {}, `Stack ${shortName(stack)} exists`),
    h(
      "p",
      {},
      "These files and variables take the place of its own. To keep those, ",
      h("a", { href: stackHref(stack, "edit") }, "edit the stack"),
      ".",
      getSource(stack).data && " It follows Git, so a later commit can undo this.",
    ),
    checkbox(choice, "isConfirmed", `Replace stack ${shortName(stack)}`),
  );

export function submitPage() {
  const editing = currentEditing();
  const { draft, outcome } = editing;
  const [main] = draft.files;
  const isJobFile = Boolean(main.content.trim()) && !looksLikeCompose(main.content);
  const isCompose = !isJobFile || Boolean(outcome.isCompose);
  const mainName = main.name || (isJobFile ? "job.yaml" : "compose.yaml");
  const request = requestOf(draft, namespace(), mainName);
  const input = JSON.stringify(request);
  const isCurrent = outcome.input === input;
  const { jobs, stack } = isCurrent ? outcome : {};
  const equivalent = commands(request, isCompose);
  const why = obstacle(["write", "job", namespace() || "default"]);
  const replacement = retain(["replacement", stack?.existing?.revision, outcome.input], () => ({ isConfirmed: "" }));
  const awaitsConfirmation = Boolean(stack?.existing) && !replacement.isConfirmed;
  const plan = () => run(editing, input, () => planFile(request));
  const confirm = () => run(editing, input, () => (stack ? deploy(editing, stack) : apply(jobs ?? [])));
  return [
    heading("Submit a file", { about: "A Compose file with the files that it reads, or a job file." }),
    why && notice("warn", why),
    h(
      "div.columns.workbench",
      {},
      editorCard(editing, {
        mainName,
        isCompose,
        isCurrent,
        example: EXAMPLE,
        fields: field(
          "Stack name",
          h("input", { placeholder: "The name in the file", ...VERBATIM, ...bind(draft, "projectName") }),
        ),
        footer: [
          cli(...equivalent.plan),
          h(
            jobs || stack ? "button.button" : "button.button.primary",
            { disabled: Boolean(why), onclick: plan },
            "Plan",
          ),
        ],
      }),
      planCard(editing, {
        isCurrent,
        preface: stack?.existing && replacementNotice(stack.existing, replacement),
        footer: [
          cli(...equivalent.apply),
          h(
            "button.button.primary",
            { disabled: editing.isBusy || Boolean(why) || awaitsConfirmation, onclick: confirm },
            stack ? "Deploy" : "Apply",
          ),
        ],
      }),
    ),
  ];
}
