// Follows the output of jobs or tasks as one list in the order of time. It resumes after a failover without repeating a line.

import { fromBase64 } from "../lib/format.js";
import { redraw } from "../lib/render.js";
import { follow } from "./api.js";
import { socketStream } from "./socket.js";
import { stream } from "./transport.js";

/** @typedef {{request: object, service?: string}} LogSource */
/** @typedef {{key: number, time: number, origin: string, service?: string, text: string, kind: "stdout" | "stderr" | "notice"}} LogEntry */

const MAX_LINES = 2000;
const FRACTION = /\.\d+/;
// eslint-disable-next-line no-control-regex
const TERMINAL_ESCAPE = /\x1b\[[0-9;?]*[A-Za-z]/g;

/** @param {LogLine} line */
const decode = (line) => new TextDecoder().decode(fromBase64(line.data)).replace(TERMINAL_ESCAPE, "").trimEnd();

/** Milliseconds with their fraction, which Date drops. @param {string} time */
const preciseTime = (time) => Date.parse(time.replace(FRACTION, "")) + 1000 * Number(FRACTION.exec(time)?.[0] ?? 0);

function isMultiplexed() {
  const [page] = /** @type {PerformanceResourceTiming[]} */ (performance.getEntriesByType("navigation"));
  return ["h2", "h3"].includes(page?.nextHopProtocol);
}

/** @param {LogSource[]} sources @param {AbortSignal} signal */
export function readLogs(sources, signal) {
  /** @type {Loadable<LogEntry[]>} */
  const result = {};
  /** @type {Loadable<never>["error"][]} */
  const errors = [];
  /** The time of each task's last line. Its lines keep their order even if its node's clock goes back. @type {Map<string, number>} */
  const latest = new Map();
  let nextKey = 0;
  // Over HTTP/1.1, many streams would leave the page no connection for its other requests.
  const transport = sources.length > 1 && !isMultiplexed() ? socketStream : stream;

  sources.forEach(({ request, service }, index) => {
    /** @type {Map<string, string | undefined>} */
    const cursors = new Map();
    void follow("TaskService/ReadLogs", signal, {
      transport,
      request: () => ({
        ...request,
        follow: true,
        tail: 200,
        resume: [...cursors].map(([task, cursor]) => ({ task, cursor })),
      }),
      message({ lines = [], notices = [], positions = [] }) {
        for (const { task, cursor } of [...positions, ...lines]) cursors.set(task, cursor);
        const entries = result.data ?? [];
        for (const line of lines.slice(-MAX_LINES)) {
          const time = Math.max(preciseTime(line.time), latest.get(line.task) ?? 0);
          const origin = service ? `${service}[${line.slot ?? 0}]` : line.task;
          const kind = line.stream === "LOG_STREAM_STDERR" ? "stderr" : "stdout";
          latest.set(line.task, time);
          entries.push({ key: nextKey++, time, origin, service, text: decode(line), kind });
        }
        for (const { task = "", text } of notices) {
          const time = latest.get(task) ?? Math.max(0, ...latest.values());
          const origin = service ? `${service} ${task}` : task;
          if (text) entries.push({ key: nextKey++, time, origin, text, kind: "notice" });
        }
        errors[index] = undefined;
        result.data = entries.sort((a, b) => a.time - b.time).slice(-MAX_LINES);
        result.error = errors.find(Boolean);
        redraw();
      },
      error: (error) => (result.error = errors[index] = error),
    });
  });
  return result;
}
