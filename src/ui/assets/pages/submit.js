// Edit a job file or a Compose file, see its plan, and apply it.

import { bind, card, checkbox, cli, field, heading, href, notice } from "../components/basics.js";
import { announce, obstacle } from "../components/dialog.js";
import { editor, goTo } from "../components/editor.js";
import { planView, stackPlanView } from "../components/plan.js";
import { empty, loaded } from "../components/states.js";
import { forecastNotice } from "../components/survival.js";
import { namespace } from "../data/session.js";
import { applyPlans, applyStack, assignments, looksLikeCompose, planFile, readFile } from "../data/submission.js";
import { h } from "../lib/dom.js";
import { count, shortName } from "../lib/format.js";
import { redraw } from "../lib/render.js";

/** @import {Outcome, Planned, PlannedStack} from "../data/submission.js" */

const EXAMPLE = "apiVersion: quorate/v1\nname: web\nimage: nginx:1.27\nreplicas: 3";

/** Survives navigation, a reload and an expired login. @type {Record<"fileName" | "content" | "variables" | "projectName" | "removeOrphans", string>} */
const draft = {
  fileName: "",
  content: "",
  variables: "",
  projectName: "",
  removeOrphans: "",
  ...JSON.parse(sessionStorage.getItem("draft") ?? "{}"),
};
/** The last outcome, and the input that it belongs to. @type {Outcome & {input?: string}} */
let outcome = {};
let busy = false;

const isCompose = () => looksLikeCompose(draft.content) || outcome.isCompose;

const fileName = () => draft.fileName || (looksLikeCompose(draft.content) ? "compose.yaml" : "job.yaml");
const stackOptions = () => ({ projectName: draft.projectName.trim(), removeOrphans: Boolean(draft.removeOrphans) });
const currentInput = () => JSON.stringify([jobFile(), stackOptions()]);

const jobFile = () => ({
  fileName: fileName(),
  content: draft.content,
  namespace: namespace(),
  variables: draft.variables.split("\n"),
});

function saveDraft() {
  try {
    sessionStorage.setItem("draft", JSON.stringify(draft));
  } catch {
    announce("The text is too large to survive a reload.");
  }
}

/** @param {() => Promise<Outcome>} work */
async function run(work) {
  if (busy) return;
  const input = currentInput();
  busy = true;
  outcome = { ...(await work().catch((error) => ({ errors: [{ rendered: error.message }] }))), input };
  busy = false;
  redraw();
}

/** @param {{target: HTMLInputElement}} event */
const open = ({ target }) =>
  run(async () => {
    const file = target.files?.[0];
    target.value = "";
    if (file) Object.assign(draft, { content: await readFile(file), fileName: file.name });
    saveDraft();
    return {};
  });

/** @param {Planned[]} jobs */
const apply = (jobs) =>
  run(async () => {
    announce([`Applied ${count(jobs.length, "job")}.`, ...(await applyPlans(jobs))].join(" "));
    location.hash = jobs.length === 1 ? href("jobs", jobs[0].spec.namespace, jobs[0].spec.name) : href("jobs");
    return {};
  });

/** @param {PlannedStack} stack */
const deploy = (stack) =>
  run(async () => {
    announce([`Stack ${shortName(stack.spec)} was accepted.`, ...(await applyStack(stack))].join(" "));
    location.hash = href("stacks", stack.spec.namespace, stack.spec.name);
    // Removal is chosen for each deployment.
    draft.removeOrphans = "";
    saveDraft();
    return {};
  });

/** The command lines that plan and apply the file. @param {ReturnType<typeof jobFile>} file */
function commands({ fileName, namespace, variables }) {
  const where = namespace ? ["-n", namespace] : [];
  if (!isCompose()) {
    const args = [fileName, ...where, ...assignments(variables).flatMap((pair) => ["--var", pair])];
    return { plan: ["plan", ...args], apply: ["run", ...args] };
  }
  const { projectName, removeOrphans } = stackOptions();
  const project = ["compose", "-f", fileName, ...(projectName ? ["-p", projectName] : []), ...where];
  const up = [...project, "up", ...(removeOrphans ? ["--remove-orphans"] : [])];
  return { plan: [...up, "--dry-run"], apply: up };
}

const stackFields = () => [
  field("Stack name", h("input", { placeholder: "The name in the file", ...bind(draft, "projectName") })),
  checkbox(draft, "removeOrphans", "Remove the stack's services that are not in this file"),
];

/** @param {Tone} tone @param {Problem} problem */
const problemView = (tone, problem) =>
  notice(
    tone,
    h("pre", {}, problem.rendered),
    problem.line && h("button.link", { onclick: () => goTo(problem) }, `Go to line ${problem.line}`),
  );

export function submitPage() {
  const file = jobFile();
  const current = outcome.input === currentInput();
  // Errors stay while they are being fixed, but an edit withdraws the plan.
  const { errors = [], warnings = [], notes = [] } = outcome;
  const { jobs, stack } = current ? outcome : {};
  const confirm = stack ? () => deploy(stack) : jobs && (() => apply(jobs));
  const equivalent = commands(file);
  const why = obstacle(["write", "job", file.namespace || "default"]);
  const result = () =>
    errors.length || confirm
      ? h(
          "div.padded.stack",
          {},
          errors.map((one) => problemView("bad", one)),
          warnings.map((one) => problemView("warn", one)),
          jobs?.map(({ spec, plan }) => planView(shortName(spec), plan)),
          stack?.survival && forecastNotice(stack.survival),
          stack && stackPlanView(stack.changes),
          notes.length > 0 &&
            h(
              "details",
              {},
              h("summary", {}, count(notes.length, "note")),
              h(
                "div.field",
                {},
                notes.map((one) => problemView("idle", one)),
              ),
            ),
        )
      : empty("No plan yet", "A plan shows what would change and where the tasks would run. It changes nothing.");
  return [
    heading("Submit a file", {
      about: "A job file in YAML, TOML or JSON, or a Compose file that needs no local files.",
    }),
    why && notice("warn", why),
    h(
      "div.columns",
      { oninput: saveDraft },
      card(
        "File",
        [
          editor({ placeholder: EXAMPLE, ...bind(draft, "content") }, current ? errors : []),
          h(
            "div.padded.stack",
            {},
            isCompose() && h("div.stack", {}, stackFields()),
            field(
              isCompose() ? "Variables, as in a .env file" : "Variables, one NAME=VALUE per line",
              h("textarea", { rows: 2, spellcheck: "false", ...bind(draft, "variables") }),
            ),
          ),
          h(
            "footer.spread",
            {},
            cli(...equivalent.plan),
            h(
              confirm ? "button.button" : "button.button.primary",
              { disabled: Boolean(why), onclick: () => run(() => planFile(jobFile(), stackOptions())) },
              "Plan",
            ),
          ),
        ],
        [
          h("input", { "aria-label": "File name", size: 14, placeholder: fileName(), ...bind(draft, "fileName") }),
          h("label.button", {}, "Open…", h("input.hidden", { type: "file", onchange: open })),
        ],
      ),
      card(errors.length ? "Errors" : stack ? `Plan for stack ${shortName(stack.spec)}` : "Plan", [
        busy ? loaded({}, result) : result(),
        confirm &&
          h(
            "footer.spread",
            {},
            cli(...equivalent.apply),
            h(
              "button.button.primary",
              { disabled: busy || Boolean(why), onclick: confirm },
              stack ? "Deploy" : "Apply",
            ),
          ),
      ]),
    ),
  ];
}
