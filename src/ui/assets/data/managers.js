// The managers' roles, lag and quorum. Only the leader knows the progress of the others.

import { duration, natural } from "../lib/format.js";
import { query } from "./api.js";
import { clusterState, connection } from "./connection.js";
import { can } from "./session.js";
import { status } from "./status.js";

/** A manager that has not responded to the leader for this many seconds is unreachable. */
const SILENT_SECONDS = 3;

/** The current leader's view of the members. */
export function replication() {
  const live = clusterState() === "live";
  const latest = live && can("read", "cluster") ? query("RaftService/GetReplication", {}, 1000).data : undefined;
  return latest?.meta.term === connection.status?.meta?.term ? latest : undefined;
}

/** @returns {(Member & Status & {voter: boolean, why: string})[]} */
export function managers() {
  const meta = connection.status?.meta;
  const live = clusterState() === "live";
  const view = replication();
  const members = (view?.members ?? connection.status?.members ?? []).toSorted((a, b) => natural(a.name, b.name));
  return members.map((member) => {
    const voter = member.role === "MANAGER_ROLE_VOTER";
    /** @type {(word: string, tone: Tone, why: string) => ReturnType<typeof managers>[0]} */
    const as = (word, tone, why) => ({ ...member, ...status(word, tone), voter, why });
    if (!live)
      return !connection.error && member.name === meta?.manager
        ? as("no leader", "warn", "serves this page")
        : as("unknown", "idle", "");
    if (member.name === meta?.leader) return as("leader", "good", `term ${meta.term}`);
    const role = voter ? "follower" : "learner";
    if (!view) return as(role, "idle", "");
    const silence = parseFloat(member.lastAnswer ?? "");
    if (!(silence < SILENT_SECONDS))
      return as("unreachable", "bad", silence ? `no response for ${duration(silence)}` : "no response to the leader");
    if (connection.status?.divergences?.some(({ manager }) => manager === member.name))
      return as("diverged", "bad", "its state differs");
    return as(role, "good", `lag ${Math.max(0, Number(view.committedIndex ?? 0) - Number(member.matchedIndex ?? 0))}`);
  });
}
