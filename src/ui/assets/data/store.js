// The jobs, tasks and nodes, kept current by watches that resume on any manager.

import { groupBy, memoize } from "../lib/collections.js";
import { fullName } from "../lib/format.js";
import { redraw, retain } from "../lib/render.js";
import { STALE, follow, list } from "./api.js";
import { can, namespace } from "./session.js";
import { ApiError } from "./transport.js";

/** @typedef {{job: Job, task: Task, node: ClusterNode}} Objects */
/** @typedef {keyof Objects} Kind */

/** @type {Kind[]} */
const KINDS = ["job", "task", "node"];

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

/** @param {Kind[]} kinds @param {string} namespace @param {AbortSignal} signal */
function watch(kinds, namespace, signal) {
  /** @type {Loadable<Record<string, Table>>} */
  const result = {};
  /** @type {Record<string, Table>} */
  let tables;
  /** Unset until a snapshot is complete. @type {string | undefined} */
  let startRevision;
  void follow("WatchService/Watch", signal, {
    request() {
      if (!startRevision) tables = Object.fromEntries(kinds.map((kind) => [kind, new Table()]));
      return { kinds: kinds.map((kind) => `OBJECT_KIND_${kind.toUpperCase()}`), namespace, startRevision, ...STALE };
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

/** @template {Kind} K @param {K} kind @returns {Loadable<Objects[K][]>} */
export function objects(kind) {
  // Kinds share a watch where they can. A namespace filter would exclude nodes.
  const scope = (/** @type {Kind} */ one) => (one === "node" ? "" : namespace());
  const kinds = KINDS.filter((one) => scope(one) === scope(kind) && can("read", one, scope(one)));
  if (!kinds.includes(kind))
    return { error: new ApiError({ code: "permission_denied", message: `this needs the permission "read ${kind}"` }) };
  const { data, error } = retain(["watch", kinds, scope(kind)], (signal) => watch(kinds, scope(kind), signal));
  return { data: /** @type {Objects[K][] | undefined} */ (data?.[kind].all()), error };
}

/** Keeps the watches open on every page. Returns whether one is interrupted. */
export const keepWatching = () => KINDS.map(objects).some(({ data, error }) => data && error);

const tasksByJob = memoize((/** @type {Task[]} */ tasks) => groupBy(tasks, (task) => `${task.namespace}/${task.job}`));

/** Returns a function that gives a job's tasks. */
export function taskIndex() {
  const index = tasksByJob(objects("task").data ?? []);
  return (/** @type {Named} */ job) => index.get(fullName(job)) ?? [];
}

/** Nodes with their reservations and warnings, which only a listing updates. @returns {Loadable<ClusterNode[]>} */
export function listedNodes() {
  const listed = list("NodeService/ListNodes", {}, (page) => page.nodes);
  const watched = objects("node").data;
  if (!watched) return listed;
  const byName = new Map(listed.data?.map((node) => [node.name, node]));
  const data = watched.map((node) => {
    const { reserved, tasks, warnings } = byName.get(node.name) ?? node;
    return { ...node, reserved, tasks, warnings };
  });
  return { data };
}
