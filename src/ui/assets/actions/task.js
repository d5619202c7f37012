// Changes to one task.

import { action } from "../components/dialog.js";
import { taskName } from "../lib/format.js";

/** @param {Task} task */
export function taskActions(task) {
  /** @type {(label: string, method: Method, body: string) => Child} */
  const control = (label, method, body) =>
    action(label, ["write", "task", task.namespace], () => ({
      title: `${label} ${taskName(task)}`,
      body,
      command: ["task", label.toLowerCase(), task.id],
      method,
      request: { id: task.id },
      danger: true,
    }));
  return [
    control("Restart", "TaskService/RestartTask", "Restarts the task in place, on the same node."),
    control("Stop", "TaskService/StopTask", "Stops the task. Its job starts a replacement."),
  ];
}
