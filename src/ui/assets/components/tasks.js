// Tasks as squares, as a table and as a timeline.

import { isActive, severity, taskReason, taskStatus } from "../data/status.js";
import { memoize } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { taskName, word } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { ago, badge, bind, card, href, muted, nodeLink, select } from "./basics.js";
import { empty } from "./states.js";
import { listing, table } from "./table.js";

/** @param {Task} task */
export const taskLink = (task) => h("a.name", { href: href("tasks", task.namespace, task.id) }, taskName(task));

/** @param {Task[]} tasks */
const worstFirst = (tasks) =>
  tasks
    .map((task) => ({
      task,
      rank: severity(taskStatus(task)) + (isActive(task) ? 0 : 10),
      job: task.job,
      slot: task.slot ?? 0,
    }))
    .sort((a, b) => a.rank - b.rank || (a.job === b.job ? a.slot - b.slot : a.job < b.job ? -1 : 1))
    .map(({ task }) => task);

// The keyboard reaches the same tasks through tables, without thousands of tab stops.
const square = memoize((/** @type {Task} */ task) => {
  const { word, tone } = taskStatus(task);
  return h(`a.square.${tone}`, {
    key: task.id,
    href: href("tasks", task.namespace, task.id),
    tabindex: -1,
    title: `${taskName(task)}: ${word}`,
  });
});

/** @param {Task[]} tasks @param {number} limit */
export const squares = (tasks, limit) =>
  h(
    "div.squares",
    {},
    worstFirst(tasks).slice(0, limit).map(square),
    tasks.length > limit && muted(`+${tasks.length - limit}`),
  );

/** @param {Task[]} tasks */
export const namedTasks = (tasks) =>
  h(
    "div.wrap.named-tasks",
    {},
    worstFirst(tasks).map((task) => h("span.chip", { key: task.id }, square(task), taskLink(task))),
  );

export const legend = () =>
  h(
    "div.wrap.legend",
    {},
    Object.entries({ good: "running", busy: "starting", warn: "waiting", bad: "failing", idle: "stopping" }).map(
      ([tone, text]) => muted(h(`i.square.${tone}`), text),
    ),
  );

/** @param {Loadable<Task[]>} source @param {(task: Task) => boolean} belongs */
export function taskTable({ data, error }, belongs) {
  const state = retain(["ended", location.hash], () => ({ show: "" }));
  const all = data?.filter(belongs);
  const show = state.show || (all?.length && !all.some(isActive) ? "all" : "active");
  return listing(
    "Tasks",
    { data: all && worstFirst(show === "all" ? all : all.filter(isActive)), error },
    {
      key: (task) => task.id,
      search: (task) => [taskName(task), task.node, taskStatus(task).word, taskReason(task)],
      none: empty("No tasks", "A task is one replica of a job, on one node."),
      tools: select("Tasks to show", { ...bind(state, "show"), value: show }, [
        ["active", "Active"],
        ["all", "Active and ended"],
      ]),
      columns: [
        ["Task", (task) => h("span.nowrap", {}, taskLink(task), " ", muted(task.id)), taskName],
        ["State", (task) => badge(taskStatus(task)), (task) => severity(taskStatus(task))],
        ["Node", (task) => nodeLink(task.node), (task) => task.node ?? ""],
        ["Version", (task) => task.jobVersion, (task) => task.jobVersion],
        ["Restarts", (task) => task.restarts ?? 0, (task) => task.restarts ?? 0],
        ["Created", (task) => ago(task.createTime), (task) => Date.parse(task.createTime)],
        ["Reason", taskReason],
      ],
    },
  );
}

const eventsOf = memoize((/** @type {Task} */ task) =>
  (task.events ?? []).map((event) => ({ ...event, task, at: Date.parse(event.time) })).reverse(),
);

/** @param {Task[]} tasks */
export function taskEvents(tasks) {
  /** @type {Record<string, Tone>} */
  const tones = {
    started: "good",
    healthy: "good",
    restarting: "warn",
    killed: "warn",
    fault: "bad",
    unhealthy: "bad",
    "out of memory": "bad",
  };
  const events = tasks.flatMap(eventsOf).sort((a, b) => b.at - a.at);
  if (!events.length) return card("Events", empty("No events yet", "A node reports them once it has received a task."));
  return card(
    "Events",
    table("Events", events, [
      ["Time", (event) => ago(event.time)],
      ["Task", ({ task }) => h("span.nowrap", {}, taskLink(task), " ", muted(task.id))],
      ["Event", ({ kind }) => badge({ word: word(kind, 3), tone: tones[word(kind, 3)] ?? "idle" })],
      ["Detail", ({ code, detail }) => [code !== undefined && `code ${code}`, detail].filter(Boolean).join(": ")],
    ]),
  );
}
