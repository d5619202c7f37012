// Actions: a button, its confirmation with the equivalent command, and the message afterwards.

import { write } from "../data/api.js";
import { clusterState } from "../data/connection.js";
import { can } from "../data/session.js";
import { ApiError } from "../data/transport.js";
import { h } from "../lib/dom.js";
import { redraw } from "../lib/render.js";
import { cli, muted, notice } from "./basics.js";

/** @typedef {{command: string[], method: Method, request: object}} Write */
/** Several calls. `perform` may report its steps, and return its outcome. @typedef {{commands: string[][], perform: (report: (step: string) => void) => Promise<string | void>}} Procedure */
/** @typedef {{title: string, body: Child, danger?: boolean} & (Write | Procedure)} Action */
/** @typedef {(input: Record<string, string>) => Action} Describe */

/** @type {{label: string, describe: Describe, input: Record<string, string>, busy?: boolean, step?: string, error?: string, element?: HTMLDialogElement} | undefined} */
let open;
let message = { text: "", until: 0 };

/** @param {string} text */
export function announce(text) {
  message = { text, until: Date.now() + 3000 + 50 * text.length };
}

/** Why a change is impossible now, if it is. @param {Parameters<typeof can>} permission */
export function obstacle(permission) {
  if (!can(...permission)) return `This needs the permission "${permission[0]} ${permission[1]}".`;
  return ["no-quorum", "offline"].includes(clusterState()) && "Changes need a quorum of managers.";
}

/**
 * The dialog keeps the objects that `describe` had when the button was pressed, so a concurrent edit is detected.
 * @param {string} label
 * @param {Parameters<typeof can>} permission
 * @param {Describe} describe
 */
export function action(label, permission, describe, primary = false) {
  const why = obstacle(permission);
  const onclick = () => (why ? announce(why) : (open = { label, describe, input: Object.create(null) }));
  return h(
    primary ? "button.button.primary" : "button.button",
    { key: label, "aria-disabled": why && "true", title: why, onclick },
    label,
  );
}

/** @param {NonNullable<typeof open>} state */
function dialog(state) {
  const described = state.describe(state.input);
  const { title, body, danger } = described;
  const commands = "perform" in described ? described.commands : [described.command];
  const report = (/** @type {string} */ step) => {
    state.step = step;
    redraw();
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (state.busy) return;
    Object.assign(state, { busy: true, error: undefined });
    try {
      const now = state.describe(state.input);
      const outcome = "perform" in now ? await now.perform(report) : void (await write(now.method, now.request));
      announce(outcome ?? `${title}: accepted`);
      state.element?.close();
    } catch (caught) {
      const error = ApiError.from(caught);
      state.error =
        error.reason === "ETAG_MISMATCH"
          ? "The job was changed in the meantime. Cancel, review it and try again."
          : error.message;
      if (open !== state) announce(`${title}: ${error.message}`);
    }
    Object.assign(state, { busy: false, step: undefined });
    redraw();
  };
  const updated = (/** @type {HTMLDialogElement} */ element) => {
    if (state.element !== element) (state.element = element).showModal();
  };
  return h(
    "dialog",
    { "aria-label": title, updated, onclose: () => (open = undefined) },
    h(
      "form.stack",
      { onsubmit },
      h("h2", {}, title),
      h("div.stack", {}, body),
      commands.length > 0 &&
        h(
          "div.field",
          {},
          muted("On the command line"),
          commands.map((command) => cli(...command)),
        ),
      state.step && notice("busy", state.step),
      state.error && notice("bad", state.error),
      h(
        "footer.wrap",
        {},
        h(
          "button.button",
          { type: "button", autofocus: true, onclick: () => state.element?.close() },
          state.busy ? "Close" : "Cancel",
        ),
        h(
          `button.button.${danger ? "danger" : "primary"}`,
          { "aria-disabled": state.busy && "true" },
          state.busy ? "Working…" : state.label,
        ),
      ),
    ),
  );
}

export const overlays = () => [
  open && dialog(open),
  h("div.toast", { role: "status" }, Date.now() < message.until && h("p", {}, message.text)),
];
