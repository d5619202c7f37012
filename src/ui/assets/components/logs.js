// The output of jobs or tasks.

import { readLogs } from "../data/logs.js";
import { memoize } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { clock } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { bind, card, cli, filter, muted, notice, select } from "./basics.js";
import { empty, loaded } from "./states.js";

/** @import {LogEntry, LogSource} from "../data/logs.js" */

const entryView = memoize((/** @type {LogEntry} */ { key, time, origin, text, kind }) =>
  kind === "notice"
    ? h("div", { key }, h("em.muted", {}, origin, " ", text))
    : h(
        "div",
        { key },
        muted(`${clock(time)} ${origin}`),
        h(kind === "stderr" ? "samp.stderr" : "samp", { title: kind === "stderr" && "stderr" }, text),
      ),
);

/** The lines of all sources, merged by time. @param {string} title @param {LogSource[]} sources @param {Child} tools */
export function logCard(title, sources, tools) {
  const state = retain(["log view", sources], () => ({ pinned: true }));
  const source = retain(["logs", sources], (signal) => readLogs(sources, signal));
  const { input, matches } = filter("Filter lines");
  /** @type {Props} */
  const scrolling = {
    onscroll: ({ target }) => void (state.pinned = target.scrollHeight - target.scrollTop - target.clientHeight < 24),
    updated: (element) => state.pinned && (element.scrollTop = element.scrollHeight),
    // The time, a space, and the longest name with its slot.
    "--label": `${Math.max(12, ...sources.map(({ service = "" }) => 12 + service.length))}ch`,
  };
  const body = loaded(source, (entries) => [
    source.error && notice("warn", `Reconnecting: ${source.error.message}`),
    entries.length
      ? h(
          "div.logs",
          { role: "log", "aria-label": "Output", "aria-live": "off", tabindex: 0, ...scrolling },
          entries.filter((entry) => matches(entry.text)).map(entryView),
        )
      : empty("No output yet", "New lines appear here as they are written."),
  ]);
  return card(title, body, [
    !state.pinned && h("button.button", { onclick: () => (state.pinned = true) }, "Jump to the end"),
    tools,
    input,
  ]);
}

/** @param {object} request @param {string} name The job or task for the command line. @param {string[]} containers */
export function logs(request, name, containers, title = "Logs") {
  const state = retain(["log container", request], () => ({ container: "" }));
  return logCard(
    title,
    [{ request: { ...request, container: state.container || undefined } }],
    [
      containers.length > 1 &&
        select(
          "Container",
          bind(state, "container"),
          ["", ...containers].map((one) => [one, one || "Main container"]),
        ),
      cli("logs", name, "-f", ...(state.container ? ["--container", state.container] : [])),
    ],
  );
}
