// The jobs, tasks and nodes, kept current by watches that resume on any manager.

import { groupBy, memoize, sum } from "../lib/collections.js";
import { fullName } from "../lib/format.js";
import { redraw, retain } from "../lib/render.js";
import { STALE, follow, list, query } from "./api.js";
import { can, namespace } from "./session.js";
import { activeCount } from "./status.js";
import { ApiError } from "./transport.js";

/** @typedef {{job: Job, task: Task, node: ClusterNode}} Objects */
/** @typedef {keyof Objects} Kind */

/** The kinds that every page watches. @type {Kind[]} */
const KINDS = ["job", "node"];
/** Up to this many jobs and tasks, all tasks are loaded before a page needs them. */
const MAX_PRELOADED = 1000;

/** The objects of one kind. `all` returns the same array until something changes. */
class Table {
  /** @type {Map<string, object>} */
  #objects = new Map();
  /** @type {object[] | undefined} */
  #all;

  /** @param {Objects[Kind]} object @param {boolean} deleted */
  apply(object, deleted) {
    const key = "id" in object ? object.id : "namespace" in object ? fullName(object) : object.name;
    if (deleted) this.#objects.delete(key);
    else this.#objects.set(key, object);
    this.#all = undefined;
  }

  all() {
    return (this.#all ??= [...this.#objects.values()]);
  }
}

/** @param {Kind[]} kinds @param {object} filter @param {AbortSignal} signal */
function watch(kinds, filter, signal) {
  /** @type {Loadable<Record<string, Table>>} */
  const result = {};
  /** @type {Record<string, Table>} */
  let tables;
  /** Unset until a snapshot is complete. @type {string | undefined} */
  let startRevision;
  void follow("WatchService/Watch", signal, {
    request() {
      if (!startRevision) tables = Object.fromEntries(kinds.map((kind) => [kind, new Table()]));
      return { kinds: kinds.map((kind) => `OBJECT_KIND_${kind.toUpperCase()}`), ...filter, startRevision, ...STALE };
    },
    message({ changes = [], bookmark, partial, revision }) {
      // A change carries the whole object, so repeating part of a revision after a resume is harmless.
      for (const change of changes) {
        for (const kind of kinds)
          if (change[kind]) tables[kind].apply(change[kind], change.kind === "CHANGE_KIND_DELETED");
      }
      if (partial || !(bookmark || startRevision)) return;
      startRevision = revision;
      Object.assign(result, { data: tables, error: undefined });
      redraw();
    },
    error(error) {
      result.error = error;
      if (!error.transient) startRevision = undefined;
      if (error.code === "permission_denied") result.data = undefined;
    },
  });
  return result;
}

/** Whether all tasks of the selected namespace are watched. Once they are, they stay so. */
const allTasks = () => retain(["all tasks", namespace()], () => ({ watched: false }));

/** @template {Kind} K @param {K} kind @param {object} [only] Further filters. @returns {Loadable<Objects[K][]>} */
export function objects(kind, only) {
  // Jobs and nodes share a watch where they can, and do not wait for the tasks. A namespace would exclude nodes.
  const scope = (/** @type {Kind} */ one) => (one === "node" ? "" : namespace());
  const group = KINDS.includes(kind) ? KINDS : [kind];
  const kinds = group.filter((one) => scope(one) === scope(kind) && can("read", one, scope(one)));
  if (!kinds.includes(kind))
    return { error: new ApiError({ code: "permission_denied", message: `this needs the permission "read ${kind}"` }) };
  if (kind === "task" && !only) allTasks().watched = true;
  const filter = { namespace: scope(kind), ...only };
  const { data, error } = retain(["watch", kinds, filter], (signal) => watch(kinds, filter, signal));
  return { data: /** @type {Objects[K][] | undefined} */ (data?.[kind].all()), error };
}

/** All tasks, if they are watched anyway. @returns {Loadable<Task[]>} */
const knownTasks = () => (allTasks().watched ? objects("task") : {});

/** At least the tasks that match. @param {{namespace?: string, job?: string, task?: string, node?: string}} filter */
export const someTasks = (filter) => (knownTasks().data ? knownTasks() : objects("task", filter));

/** Keeps the watches open on every page. Returns whether one is interrupted. */
export function keepWatching() {
  const jobs = objects("job").data;
  if (jobs && jobs.length + sum(jobs, activeCount) <= MAX_PRELOADED) allTasks().watched = true;
  return [...KINDS.map((kind) => objects(kind)), knownTasks()].some(({ data, error }) => data && error);
}

const tasksByJob = memoize((/** @type {Task[]} */ tasks) => groupBy(tasks, (task) => `${task.namespace}/${task.job}`));

/** @param {Loadable<Task[]>} source @param {Named} job */
export const tasksOf = ({ data }, job) => (data && tasksByJob(data).get(fullName(job))) ?? [];

const byJob = memoize(
  (/** @type {Responses["StackService/ListJobHealth"]} */ { jobs = [] }) =>
    new Map(jobs.map((one) => [fullName(one), one])),
);

/** The cluster's verdicts on the jobs that are not healthy. @param {Named} [only] @returns {Loadable<Map<string, JobHealth>>} */
export function jobVerdicts(only) {
  const request = { namespace: only?.namespace ?? namespace(), name: only?.name, ...STALE };
  const { data, error } = query("StackService/ListJobHealth", request);
  return { data: data && byJob(data), error };
}

/** Nodes with their reservations and warnings, which only a listing updates. @returns {Loadable<ClusterNode[]>} */
export function listedNodes() {
  const listed = list("NodeService/ListNodes", {}, (page) => page.nodes);
  const watched = objects("node").data;
  if (!watched) return listed;
  const byName = new Map(listed.data?.map((node) => [node.name, node]));
  const data = watched.map((node) => {
    const { reserved, tasks, warnings, devices } = byName.get(node.name) ?? node;
    return { ...node, reserved, tasks, warnings, devices };
  });
  return { data };
}
