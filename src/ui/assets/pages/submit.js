// Edit a job file, see its plan, and apply it.

import { badge, bind, card, cli, field, heading, href, muted, notice } from "../components/basics.js";
import { announce, obstacle } from "../components/dialog.js";
import { diff } from "../components/diff.js";
import { editor, goTo } from "../components/editor.js";
import { empty, loaded } from "../components/states.js";
import { namespace } from "../data/session.js";
import { applyPlans, planFile, readFile } from "../data/submission.js";
import { h } from "../lib/dom.js";
import { count, shortName } from "../lib/format.js";
import { redraw } from "../lib/render.js";

/** @import {Outcome, Planned} from "../data/submission.js" */

const EXAMPLE = "apiVersion: quorate/v1\nname: web\nimage: nginx:1.27\nreplicas: 3";

/** Survives navigation, a reload and an expired login. @type {Record<"fileName" | "content" | "variables", string>} */
const draft = {
  fileName: "job.yaml",
  content: "",
  variables: "",
  ...JSON.parse(sessionStorage.getItem("draft") ?? "{}"),
};
/** The last outcome, and the input that it belongs to. @type {Outcome & {input?: string}} */
let outcome = {};
let busy = false;

const jobFile = () => ({
  ...draft,
  namespace: namespace(),
  variables: draft.variables
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean),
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
  const input = JSON.stringify(jobFile());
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

/** @param {Tone} tone @param {Problem} problem */
const problemView = (tone, problem) =>
  notice(
    tone,
    h("pre", {}, problem.rendered),
    problem.line && h("button.link", { onclick: () => goTo(problem) }, `Go to line ${problem.line}`),
  );

/** @param {Planned} planned */
function planView({ spec, plan }) {
  /** @type {[number | undefined, string, Tone][]} */
  const counts = [
    [plan.creates, "to create", "good"],
    [plan.replaces, "to replace", "busy"],
    [plan.stops, "to stop", "warn"],
    [plan.keeps, "unchanged", "idle"],
    [plan.unplaced, "without a node", "bad"],
  ];
  const nodes = (plan.nodes ?? []).filter((node) => node.placed);
  return h(
    "div.stack",
    {},
    h(
      "div.spread",
      {},
      h("h3", {}, shortName(spec)),
      muted(plan.version ? `version ${plan.version} → ${plan.newVersion}` : "new job"),
    ),
    h(
      "div.wrap",
      {},
      counts.map(([n, text, tone]) => n && badge({ word: `${count(n, "task")} ${text}`, tone })),
    ),
    nodes.length > 0 &&
      muted(
        "On ",
        nodes.length > 8
          ? count(nodes.length, "node")
          : nodes.map(({ node, placed }) => `${node} (${placed})`).join(", "),
      ),
    plan.failures?.map((failure) => notice("bad", failure.summary)),
    plan.warnings?.map((warning) => notice("warn", warning)),
    plan.version ? diff(plan.diff) : h("details", {}, h("summary", {}, "All fields"), diff(plan.diff)),
  );
}

export function submitPage() {
  const file = jobFile();
  const current = outcome.input === JSON.stringify(file);
  // Errors stay while they are being fixed, but an edit withdraws the plan.
  const { errors = [], warnings = [] } = outcome;
  const jobs = current ? outcome.jobs : undefined;
  const args = [
    file.fileName,
    ...(file.namespace ? ["-n", file.namespace] : []),
    ...file.variables.flatMap((pair) => ["--var", pair]),
  ];
  const why = obstacle(["write", "job", file.namespace || "default"]);
  const result = () =>
    errors.length || jobs
      ? h(
          "div.padded.stack",
          {},
          errors.map((one) => problemView("bad", one)),
          warnings.map((one) => problemView("warn", one)),
          jobs?.map(planView),
        )
      : empty("No plan yet", "A plan shows what would change and where the tasks would run. It changes nothing.");
  return [
    heading("Submit a file", { about: "Job files in YAML, TOML or JSON. For a Compose file, use quorate compose up." }),
    why && notice("warn", why),
    h(
      "div.columns",
      { oninput: saveDraft },
      card(
        "File",
        [
          editor({ placeholder: EXAMPLE, ...bind(draft, "content") }, current ? errors : []),
          h(
            "div.padded",
            {},
            field(
              "Variables, one NAME=VALUE per line",
              h("textarea", { rows: 2, spellcheck: "false", ...bind(draft, "variables") }),
            ),
          ),
          h(
            "footer.spread",
            {},
            cli("plan", ...args),
            h(
              jobs ? "button.button" : "button.button.primary",
              { disabled: Boolean(why), onclick: () => run(() => planFile(jobFile())) },
              "Plan",
            ),
          ),
        ],
        [
          h("input", { "aria-label": "File name", size: 14, ...bind(draft, "fileName") }),
          h("label.button", {}, "Open…", h("input.hidden", { type: "file", onchange: open })),
        ],
      ),
      card(errors.length ? "Errors" : "Plan", [
        busy ? loaded({}, result) : result(),
        jobs &&
          h(
            "footer.spread",
            {},
            cli("run", ...args),
            h("button.button.primary", { disabled: busy || Boolean(why), onclick: () => apply(jobs) }, "Apply"),
          ),
      ]),
    ),
  ];
}
