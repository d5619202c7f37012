// A task's terminal. The session ends when the page stops showing it.

import { MAX_PASTE_BYTES, createTerminal, runCommand } from "../data/terminal.js";
import { h } from "../lib/dom.js";
import { bytes, commandWords } from "../lib/format.js";
import { redraw, retain } from "../lib/render.js";
import { badge, bind, card, cli, muted, notice, select } from "./basics.js";
import { announce, obstacle } from "./dialog.js";

/** @typedef {{task: string, container: string, command: string[]}} Start */

/** @param {Start} start @param {AbortSignal} signal */
function session(start, signal) {
  /** @type {{status: Status, error?: string, attach: (element: HTMLElement) => void}} */
  const state = { status: { word: "connecting", tone: "busy" }, attach: () => {} };
  const show = (/** @type {string} */ word, /** @type {Tone} */ tone) => {
    state.status = { word, tone };
    redraw();
  };
  const run = async (/** @type {HTMLElement} */ element) => {
    const terminal = createTerminal(element, signal);
    terminal.focus();
    const code = await runCommand(terminal, start, signal, {
      started: () => show("connected", "good"),
      pasteRefused: () => announce(`Nothing was pasted: the limit is ${bytes(MAX_PASTE_BYTES)}.`),
    });
    show(`exited with ${code}`, code ? "warn" : "idle");
  };
  new Promise((resolve) => (state.attach = resolve)).then(run).catch((error) => {
    state.error = `The session has ended: ${error.message}`;
    show("disconnected", "bad");
  });
  return state;
}

/** A session stays on the page after its task has ended, so that its output can be read. @param {Task} task @param {string[]} containers */
export function terminalCard(task, containers) {
  const state = retain(["terminal", task.id], () => ({
    command: "/bin/sh",
    container: "",
    /** @type {Start | undefined} */
    start: undefined,
  }));
  const command = commandWords(state.command) ?? [];
  const equivalent = cli("exec", "-it", task.id, ...(state.container ? ["-c", state.container] : []), "--", ...command);
  if (state.start) {
    const start = state.start;
    const { status, error, attach } = retain(["terminal session", start], (signal) => session(start, signal));
    return card(
      "Terminal",
      [
        h("div.terminal-frame", {}, h("div", { updated: attach })),
        error && h("div.padded", {}, notice("bad", error)),
        h("footer.spread", {}, equivalent, muted("Shift+Tab leaves the terminal.")),
      ],
      [badge(status), h("button.button", { onclick: () => (state.start = undefined) }, "Close")],
    );
  }
  if (task.state !== "TASK_STATE_RUNNING") return false;
  const why = obstacle(["exec", "task", task.namespace]);
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    if (why) announce(why);
    else if (!command.length) announce("Enter a command, and close each of its quotes.");
    else state.start = { task: task.id, container: state.container, command };
  };
  return card(
    "Terminal",
    "",
    h(
      "form.wrap",
      { onsubmit },
      containers.length > 1 &&
        select(
          "Container of the terminal",
          bind(state, "container"),
          ["", ...containers].map((one) => [one, one || "Main container"]),
        ),
      h("input", { "aria-label": "Command", required: true, size: 14, spellcheck: "false", ...bind(state, "command") }),
      h("button.button", { "aria-disabled": why && "true", title: why }, "Open terminal"),
    ),
  );
}
