// Actions: a button, its confirmation with the equivalent command, and the message afterwards.

import { write } from "../data/api.js";
import { clusterState } from "../data/connection.js";
import { can } from "../data/session.js";
import { ApiError } from "../data/transport.js";
import { h } from "../lib/dom.js";
import { redraw } from "../lib/render.js";
import { cli, muted, notice } from "./basics.js";

/** @typedef {{command: string[], method: Method, request: object}} Write */
/** An outcome that stays on screen until the user closes it. @typedef {{title: string, body: Child}} Receipt */
/** Several calls. `perform` may report its steps, and return its outcome. @typedef {{commands: string[][], perform: (report: (step: string) => void) => Promise<string | (() => Receipt) | void>}} Procedure */
/** `confirm` labels the dialog's button, if the button that opens it does not. @typedef {{title: string, body: Child, confirm?: string, danger?: boolean} & (Write | Procedure)} Action */
/** @typedef {(input: Record<string, string>) => Action} Describe */

/** @type {{label: string, describe: Describe, input: Record<string, string>, busy?: boolean, step?: string, error?: string, hasShownError?: boolean, element?: HTMLDialogElement} | undefined} */
let open;
/** @type {{view: () => Receipt, element?: HTMLDialogElement} | undefined} */
let receipt;
let message = { text: "", until: 0 };

/** @param {string} text */
export function announce(text) {
  message = { text, until: Date.now() + 3000 + 50 * text.length };
}

/** An error in what the user has entered. @param {string} message */
export const refusal = (message) => new ApiError({ code: "invalid_argument", message });

/** @param {Parameters<typeof can>} permission */
export const missingPermission = (permission) =>
  !can(...permission) && `This needs the permission "${permission[0]} ${permission[1]}".`;

/** Why a change is impossible now, if it is. @param {Parameters<typeof can>} permission */
export function obstacle(permission) {
  const lacksQuorum = ["no-quorum", "offline"].includes(clusterState());
  return missingPermission(permission) || (lacksQuorum && "Changes need a quorum of managers.");
}

/** A button that says `why` instead of acting, if that is set. @param {string} label @param {string | false} why @param {() => unknown} act */
export const guardedButton = (label, why, act, { key = label, primary = false } = {}) =>
  h(
    primary ? "button.button.primary" : "button.button",
    { key, "aria-disabled": why && "true", title: why, onclick: () => (why ? announce(why) : act()) },
    label,
  );

/**
 * The dialog keeps the objects that `describe` had when the button was pressed, so a concurrent edit is detected.
 * @param {string} label
 * @param {Parameters<typeof can>} permission
 * @param {Describe} describe
 */
export function action(label, permission, describe, primary = false) {
  const show = () => (open = { label, describe, input: Object.create(null) });
  return guardedButton(label, obstacle(permission), show, { primary });
}

/** @param {{element?: HTMLDialogElement}} state */
const showOnce = (state) => (/** @type {HTMLDialogElement} */ element) => {
  if (state.element !== element) (state.element = element).showModal();
};

/** @param {NonNullable<typeof open>} state */
function dialog(state) {
  const described = state.describe(state.input);
  const { title, body, confirm = state.label, danger } = described;
  const commands = "perform" in described ? described.commands : [described.command];
  const report = (/** @type {string} */ step) => {
    state.step = step;
    redraw();
  };
  // In a long form, the error would be out of sight.
  const revealError = (/** @type {HTMLElement} */ element) => {
    if (!state.hasShownError) element.scrollIntoView();
    state.hasShownError = true;
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (state.busy) return;
    Object.assign(state, { busy: true, error: undefined, hasShownError: false });
    try {
      const now = state.describe(state.input);
      const outcome = "perform" in now ? await now.perform(report) : void (await write(now.method, now.request));
      if (typeof outcome === "function") receipt = { view: outcome };
      else announce(outcome ?? `${title}: accepted`);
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
  return h(
    "dialog",
    { "aria-label": title, updated: showOnce(state), onclose: () => (open = undefined) },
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
      state.error && h("div", { updated: revealError }, notice("bad", state.error)),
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
          state.busy ? "Working…" : confirm,
        ),
      ),
    ),
  );
}

/** It appears even if the action's own dialog was closed early. @param {NonNullable<typeof receipt>} state */
function receiptDialog(state) {
  const { title, body } = state.view();
  return h(
    "dialog",
    { "aria-label": title, updated: showOnce(state), onclose: () => (receipt = undefined) },
    h(
      "div.stack",
      {},
      h("h2", {}, title),
      body,
      h("footer.wrap", {}, h("button.button.primary", { onclick: () => state.element?.close() }, "Done")),
    ),
  );
}

export const overlays = () => [
  open && dialog(open),
  receipt && receiptDialog(receipt),
  h("div.toast", { role: "status" }, Date.now() < message.until && h("p", {}, message.text)),
];
