// The gateway's routes, and what the managers find wrong with them.

import { STALE, query } from "./api.js";

/** A certificate also expires with time alone. */
const INTERVAL_MS = 2000;

/** @param {string} namespace */
export const gatewayRoutes = (namespace, onlyConditions = false) =>
  query("GatewayService/GetGateway", { namespace, includeRoutes: true, onlyConditions, ...STALE }, INTERVAL_MS);

/** The conditions of routes, each once. @param {{conditions?: Condition[]}[]} owners */
export function distinctConditions(owners) {
  const all = owners.flatMap((owner) => owner.conditions ?? []);
  return [...new Map(all.map((one) => [`${one.subject} ${one.message}`, one])).values()];
}
