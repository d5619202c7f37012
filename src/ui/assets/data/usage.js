// The CPU, memory and disk that nodes have measured.

import { attempt, poll } from "./api.js";
import { clusterState } from "./connection.js";
import { can } from "./session.js";

const INTERVAL_MS = 5000;

/** The latest sample of one node, or of all, by name. Only a leader has samples. */
export function usages(node = "") {
  if (clusterState() !== "live" || !can("read", "node")) return undefined;
  return poll(
    ["node usage", node],
    async (signal) => {
      const { nodes = [] } = await attempt("NodeService/ListUsage", { node }, signal);
      return new Map(nodes.map((one) => [one.node, one.usage]));
    },
    INTERVAL_MS,
  ).data;
}
