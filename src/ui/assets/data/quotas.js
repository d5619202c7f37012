// Namespace quotas, and what their usage means.

import { count } from "../lib/format.js";
import { STALE, query } from "./api.js";
import { namespace } from "./session.js";
import { status } from "./status.js";

/** @returns {Loadable<Quota[]>} */
export function quotas() {
  const { data, error } = query("QuotaService/ListQuotas", { namespace: namespace(), ...STALE });
  return { data: data && (data.quotas ?? []), error };
}

/** @type {(quota: Quota) => Status & {why?: string}} */
export function quotaStatus({ limits, used = {}, waitingNodes = {} }) {
  if (!limits) return status("unlimited", "idle");
  const over = Object.keys(limits)
    .sort()
    .filter((resource) => Number(used[resource]) > Number(limits[resource]));
  const why = [
    ...over.map((resource) => `usage is above the ${resource} limit and cannot grow`),
    ...Object.entries(waitingNodes).map(([job, nodes]) => `${job} is waiting to run on ${count(nodes, "more node")}`),
  ].join("; ");
  if (why) return { ...status(over.length ? "exceeded" : "full", "warn"), why };
  const full = Object.keys(limits).some((resource) => used[resource] === limits[resource]);
  return full ? status("full", "busy") : status("available", "good");
}
