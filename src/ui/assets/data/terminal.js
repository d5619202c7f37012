// A terminal session: xterm.js on one side, and an Exec call on the other.

import { fromBase64, toBase64 } from "../lib/format.js";
import { convertInlineStyles } from "../lib/inline-styles.js";
// Not loaded on demand, because the manager that served the page may be gone by then.
import { Terminal } from "../vendor/xterm/xterm.mjs";
import { connection, endpoint } from "./connection.js";
import { openCall } from "./socket.js";
import { ApiError } from "./transport.js";

/** What the server can queue for a command that is not reading yet. */
export const MAX_PASTE_BYTES = 512 << 10;
const INPUT_BYTES = 21 << 10;
/** Exec's limit on rows and columns. */
const MAX_CELLS = 1000;
const SCROLLBAR_PIXELS = 14;

/** Fills `parent` with a terminal until `signal` aborts. @param {HTMLElement} parent @param {AbortSignal} signal */
export function createTerminal(parent, signal) {
  const { fontFamily, color, backgroundColor } = getComputedStyle(parent);
  signal.throwIfAborted();
  convertInlineStyles(signal);
  const terminal = new Terminal({
    fontFamily,
    fontSize: 13,
    scrollback: 5000,
    theme: { foreground: color, background: backgroundColor },
    // Output must not be able to offer links.
    linkHandler: { activate() {} },
  });
  terminal.open(parent);
  // Tab belongs to the shell, so this is how the keyboard leaves the terminal.
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
  const fit = () => {
    const cell = terminal.dimensions?.css.cell;
    const cells = (/** @type {number} */ share) => Math.max(2, Math.min(MAX_CELLS, Math.floor(share)));
    if (cell?.width)
      terminal.resize(
        cells((parent.clientWidth - SCROLLBAR_PIXELS) / cell.width),
        cells(parent.clientHeight / cell.height),
      );
  };
  const observer = new ResizeObserver(fit);
  observer.observe(parent);
  fit();
  signal.addEventListener("abort", () => {
    observer.disconnect();
    terminal.dispose();
  });
  return terminal;
}

/**
 * Runs a command, and returns its exit code. It is never retried, because it may have run.
 * @param {Terminal} terminal
 * @param {{task: string, container: string, command: string[]}} start
 * @param {AbortSignal} signal
 * @param {{started: () => void, pasteRefused: () => void}} events
 */
export async function runCommand(terminal, start, signal, events) {
  const call = openCall(endpoint(), "TaskService/Exec", AbortSignal.any([signal, connection.current.signal]));
  const size = () => ({ rows: terminal.rows, columns: terminal.cols });
  const type = (/** @type {Uint8Array} */ bytes) => {
    if (bytes.length > MAX_PASTE_BYTES) return events.pasteRefused();
    for (let at = 0; at < bytes.length; at += INPUT_BYTES)
      call.send({ stdin: toBase64(bytes.subarray(at, at + INPUT_BYTES)) });
  };
  call.send({ start: { ...start, tty: true, stdin: true, size: size(), env: { TERM: "xterm-256color" } } });
  terminal.onData((text) => type(new TextEncoder().encode(text)));
  terminal.onBinary((bytes) => call.send({ stdin: btoa(bytes) }));
  terminal.onResize(() => call.send({ resize: size() }));
  for await (const { started, stdout, stderr, exitCode } of call.responses) {
    if (started) events.started();
    if (exitCode !== undefined) return exitCode;
    await new Promise((resolve) => terminal.write(fromBase64(stdout ?? stderr), () => resolve(undefined)));
  }
  throw new ApiError({});
}
