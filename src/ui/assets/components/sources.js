// The state of a source, its runs and their output.

import { can } from "../data/session.js";
import { runWithLog, webhookUrl } from "../data/sources.js";
import { h } from "../lib/dom.js";
import { bytes, duration, shortName, word } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { ago, badge, card, cli, copyField, href, muted, nodeLink, notice } from "./basics.js";
import { empty, loaded } from "./states.js";
import { table } from "./table.js";

/** @type {Record<string, Tone>} */
const TONES = {
  synced: "good",
  succeeded: "good",
  pending: "busy",
  deploying: "busy",
  running: "busy",
  "awaiting approval": "warn",
  drifted: "warn",
  paused: "warn",
  interrupted: "warn",
  failed: "bad",
  unavailable: "bad",
};

/** @param {string} state @returns {Status} */
const withTone = (state) => ({ word: state, tone: TONES[state] ?? "idle" });

/** @param {Source} source */
export const sourceStatus = ({ state }) => withTone(word(state));

/** @param {Named} source */
export const sourceLink = (source) =>
  h("a.name", { href: href("sources", source.namespace, source.name) }, shortName(source));

/** @param {string} verb @param {Named} source @param {...string} args */
export const sourceCommand = (verb, { namespace, name }, ...args) => ["source", verb, name, ...args, "-n", namespace];

/** @param {string} [id] */
export const commitId = (id) => id && h("code.nowrap", { title: id }, id.slice(0, 12));

/** A commit, with its subject while a run of it is kept. @param {string} [id] @param {Source} [source] */
export function commitView(id, source) {
  const subject = source?.runs?.find((run) => run.commit === id && run.subject)?.subject;
  return id && h("span.breakable", {}, commitId(id), " ", subject);
}

/** The repository without its server, and the ref. @param {Source} source */
export function repositoryName({ settings: { url, gitRef }, options }) {
  const name = url?.replace(/^\w+:\/\/[^/]*\/|^[^/]*:|\.git\/?$/g, "") || `that of ${options?.sharesWith}`;
  return gitRef ? `${name} @ ${gitRef}` : name;
}

/** @param {Approval} approval */
export const dangerList = ({ dangers = [] }) =>
  h(
    "ul.bullets",
    { "aria-label": "Dangerous changes" },
    dangers.map(({ message }) => h("li", {}, message)),
  );

/** What a forge needs, right after the secret was made. @param {Source} source @param {string} [secret] */
export const webhookFields = (source, secret) => [
  copyField("Webhook URL", webhookUrl(source)),
  secret && copyField("Webhook secret", secret),
  muted(
    "To deploy without waiting for a poll, add a push webhook to the repository. The forge must be able to reach this address.",
  ),
  notice(
    "warn",
    secret
      ? "Copy the webhook secret now. It is not shown again."
      : "The response had no webhook secret. Edit the source to make a new one.",
  ),
];

/** @param {Source} source @param {SourceRun} run */
function output(source, run) {
  if (!can("read", "log", source.namespace))
    return empty("Access denied", 'The output needs the permission "read log".');
  const view = retain(["deploy log position", run.startTime], () => ({ isAtEnd: true, log: "" }));
  const onscroll = (/** @type {{target: Element}} */ { target }) =>
    void (view.isAtEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 8);
  return loaded(runWithLog(source, run), ({ log, logOffset, endTime }) => {
    if (!log) return empty(endTime ? "No output" : "No output yet");
    const updated = (/** @type {Element} */ element) => {
      if (view.isAtEnd && view.log !== log) element.scrollTop = element.scrollHeight;
      view.log = log;
    };
    return h(
      "pre.logs",
      { key: run.number, role: "log", "aria-label": `Output of run ${run.number}`, tabindex: 0, onscroll, updated },
      logOffset && muted(`The first ${bytes(Number(logOffset))} are not kept.\n`),
      log,
    );
  });
}

/** The recent runs, and the output of the newest or the chosen one. @param {Source} source */
export function deployLog(source) {
  const { runs } = source;
  if (!runs) return card("Deploy log", empty("No runs yet"));
  const state = retain(["chosen run", source.namespace, source.name], () => ({ number: "" }));
  const chosen = runs.find(({ number }) => number === state.number) ?? runs[0];
  const choose = (/** @type {SourceRun} */ run) => (state.number = run === runs[0] ? "" : run.number);
  /** @type {Column<SourceRun>[]} */
  const columns = [
    ["Run", ({ number }) => number],
    [
      "Commit",
      (run) => [commitView(run.commit, source), run.historyRewritten && h("small.muted", {}, "history rewritten")],
    ],
    [
      "Result",
      (run) => [
        badge(withTone(word(run.state, 3))),
        run.approvedBy && h("small.muted", {}, `approved by ${run.approvedBy}`),
      ],
    ],
    ["Changed", ({ changedJobs }) => changedJobs?.join(", ")],
    ["Revision", ({ stackRevision }) => stackRevision],
    ["Node", ({ node }) => nodeLink(node)],
    ["Started", ({ startTime }) => ago(startTime)],
    ["Took", ({ startTime, endTime }) => endTime && duration((Date.parse(endTime) - Date.parse(startTime)) / 1000)],
    [
      "Log",
      (run) =>
        h(
          `button.nowrap.${run === chosen ? "muted" : "link"}`,
          {
            "aria-label": `Show run ${run.number}`,
            "aria-pressed": String(run === chosen),
            onclick: () => choose(run),
          },
          run === chosen ? "Shown" : "Show",
        ),
    ],
  ];
  return card(
    "Deploy log",
    [
      table("Runs", runs, columns, { key: ({ number }) => number, pageSize: 5 }),
      h(
        "div.divided",
        {},
        chosen.message && h("pre.padded", {}, `Run ${chosen.number}: ${chosen.message}`),
        output(source, chosen),
      ),
    ],
    cli(...sourceCommand("logs", source, "--run", chosen.number)),
  );
}
