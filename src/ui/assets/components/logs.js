// Follows the output of a job or task, resuming after a failover without repeating a line.

import { follow } from "../data/api.js";
import { h } from "../lib/dom.js";
import { clock } from "../lib/format.js";
import { redraw, retain } from "../lib/render.js";
import { bind, card, cli, filter, muted, notice, select } from "./basics.js";
import { empty, loaded } from "./states.js";

const MAX_LINES = 2000;
// eslint-disable-next-line no-control-regex
const TERMINAL_ESCAPE = /\x1b\[[0-9;?]*[A-Za-z]/g;

/** @param {LogLine} line */
const decode = (line) =>
  new TextDecoder()
    .decode(Uint8Array.from(atob(line.data ?? ""), (c) => c.charCodeAt(0)))
    .replace(TERMINAL_ESCAPE, "")
    .trimEnd();

/** @param {object} request @param {AbortSignal} signal */
function read(request, signal) {
  /** @type {Loadable<{text: string, view: VNode}[]>} */
  const result = {};
  /** @type {Map<string, string | undefined>} */
  const cursors = new Map();
  let key = 0;
  void follow("TaskService/ReadLogs", signal, {
    request: () => ({
      ...request,
      follow: true,
      tail: 200,
      resume: [...cursors].map(([task, cursor]) => ({ task, cursor })),
    }),
    message({ lines = [], notices = [], positions = [] }) {
      for (const { task, cursor } of [...positions, ...lines]) cursors.set(task, cursor);
      const kept = result.data ?? [];
      for (const line of lines.slice(-MAX_LINES)) {
        const text = decode(line);
        const stderr = line.stream === "LOG_STREAM_STDERR";
        kept.push({
          text,
          view: h(
            "div",
            { key: key++ },
            muted(`${clock(line.time)} ${line.task}`),
            h(stderr ? "samp.stderr" : "samp", { title: stderr && "stderr" }, text),
          ),
        });
      }
      for (const { task, text } of notices)
        if (text) kept.push({ text, view: h("div", { key: key++ }, h("em.muted", {}, task, " ", text)) });
      Object.assign(result, { data: kept.slice(-MAX_LINES), error: undefined });
      redraw();
    },
    error: (error) => (result.error = error),
  });
  return result;
}

/** @param {object} request @param {string} name The job or task for the command line. @param {string[]} containers */
export function logs(request, name, containers) {
  const state = retain(["log view", request], () => ({ container: "", pinned: true }));
  const source = retain(["logs", request, state.container], (signal) =>
    read({ ...request, container: state.container || undefined }, signal),
  );
  const { input, matches } = filter("Filter lines");
  /** @type {Props} */
  const scrolling = {
    onscroll: ({ target }) => void (state.pinned = target.scrollHeight - target.scrollTop - target.clientHeight < 24),
    updated: (element) => state.pinned && (element.scrollTop = element.scrollHeight),
  };
  const body = loaded(source, (lines) => [
    source.error && notice("warn", `Reconnecting: ${source.error.message}`),
    lines.length
      ? h(
          "div.logs",
          { role: "log", "aria-label": "Output", "aria-live": "off", tabindex: 0, ...scrolling },
          lines.filter((line) => matches(line.text)).map((line) => line.view),
        )
      : empty("No output yet", "New lines appear here as they are written."),
  ]);
  return card("Logs", body, [
    !state.pinned && h("button.button", { onclick: () => (state.pinned = true) }, "Jump to the end"),
    containers.length > 1 &&
      select(
        "Container",
        bind(state, "container"),
        ["", ...containers].map((one) => [one, one || "Main container"]),
      ),
    cli("logs", name, "-f", ...(state.container ? ["--container", state.container] : [])),
    input,
  ]);
}
