// All tasks, and one task.

import { taskActions } from "../actions/task.js";
import { ago, card, cli, code, facts, heading, jobLink, nodeLink, notice } from "../components/basics.js";
import { logs } from "../components/logs.js";
import { placementCard } from "../components/placement.js";
import { loaded, notFound } from "../components/states.js";
import { table } from "../components/table.js";
import { taskEvents, taskTable } from "../components/tasks.js";
import { terminalCard } from "../components/terminal.js";
import { jobBound, usageCharts } from "../components/usage.js";
import { isActive, taskReason, taskStatus } from "../data/status.js";
import { objects, someTasks } from "../data/store.js";
import { h } from "../lib/dom.js";
import { taskName } from "../lib/format.js";
import { specFacts } from "./task-facts.js";

export const tasksPage = () => [heading("Tasks", { tools: cli("ps") }), taskTable(objects("task"), () => true)];

/** @param {string} namespace @param {string} id */
export const taskPage = (namespace, id) =>
  loaded(someTasks({ namespace, task: id }), (tasks) => {
    const task = tasks.find((one) => one.id === id && one.namespace === namespace);
    if (!task) return notFound(`Task ${id}`);
    const status = taskStatus(task);
    const job = objects("job").data?.find((one) => one.namespace === namespace && one.name === task.job);
    const containers = task.containers?.map((one) => one.name) ?? [];
    const terminal = terminalCard(task, containers);
    return [
      heading(taskName(task), { about: `Task ${id}`, status, tools: isActive(task) && taskActions(task) }),
      taskReason(task) && notice(status.tone, taskReason(task)),
      facts({
        Job: jobLink({ namespace, name: task.job }),
        Version: task.jobVersion,
        Node: nodeLink(task.node),
        Devices: task.devices?.map((device) => `${device.kind} ${device.id}`).join(", "),
        "Preempted by": task.preemptedBy,
        Restarts: `${task.restarts ?? 0}`,
        Created: ago(task.createTime),
        Started: ago(task.runningSince),
      }),
      facts({ ...specFacts(task, job), Address: task.address && code(task.address) }),
      // The key keeps the terminal's element while the cards above it come and go.
      terminal && h("div", { key: "terminal" }, terminal),
      isActive(task) && placementCard(task),
      task.containers &&
        card(
          "Containers",
          table("Containers", task.containers, [
            ["Name", (one) => one.name],
            ["Role", (one) => one.hook ?? "main"],
            ["State", (one) => one.state],
            ["Restarts", (one) => one.restarts ?? 0],
            ["Reason", (one) => one.reason],
          ]),
        ),
      task.node && isActive(task) && usageCharts(id, jobBound(job, 1), task.node, [task]),
      task.node && logs({ task: id }, id, containers),
      taskEvents([task]),
    ];
  });
