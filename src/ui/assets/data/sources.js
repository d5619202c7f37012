// Sources: the Git repositories that stacks follow.

import { STALE, attempt, poll, query } from "./api.js";
import { clusterState, connection } from "./connection.js";
import { can, identity, namespace as selectedNamespace } from "./session.js";
import { ApiError } from "./transport.js";

const LOG_INTERVAL_MS = 1000;

/** Why a read would fail. It is then not sent, because other pages ask too and denials are audited. @param {string} namespace */
function refusal(namespace) {
  if (can("read", "source", namespace)) return undefined;
  return new ApiError({ code: "permission_denied", message: 'this needs the permission "read source"' });
}

/** @returns {Loadable<Source[]>} */
export function listSources(namespace = selectedNamespace()) {
  const refused = refusal(namespace);
  if (refused) return { error: refused };
  const { data, error } = query("SourceService/ListSources", { namespace, ...STALE });
  return { data: data && (data.sources ?? []), error };
}

/** Those known so far of a namespace that a user is typing. @param {string} namespace */
export const sourcesIn = (namespace) =>
  listSources(can("read", "source") ? "" : namespace).data?.filter((source) => source.namespace === namespace) ?? [];

/** @param {Named} source @returns {Loadable<Source>} */
export function getSource({ namespace, name }) {
  const refused = refusal(namespace);
  if (refused) return { error: refused };
  const { data, error } = query("SourceService/GetSource", { namespace, name, ...STALE });
  return { data: data?.source, error };
}

/** @param {Source} source */
export const isPaused = ({ state }) => state === "SOURCE_STATE_PAUSED";

/** A run with its output, which is read until the run has ended. @param {Named} source @param {SourceRun} run */
export const runWithLog = ({ namespace, name }, { number, startTime }) =>
  poll(
    ["deploy log", namespace, name, number, startTime],
    async (signal, /** @type {SourceRun | undefined} */ previous) => {
      if (previous?.endTime) return previous;
      // The leader has the newest output.
      const read = clusterState() === "live" ? {} : STALE;
      const { source } = await attempt(
        "SourceService/GetSource",
        { namespace, name, includeLogs: true, ...read },
        signal,
      );
      const run = source.runs?.find((one) => one.number === number);
      if (!run) throw new ApiError({ code: "not_found", message: `run ${number} is no longer kept` });
      return run;
    },
    LOG_INTERVAL_MS,
  );

/** @param {Source} source */
export function webhookUrl({ webhookPath }) {
  // The address of `quorate ui` is of no use to a forge.
  const isProxied = Boolean(sessionStorage.getItem("key"));
  if (!isProxied) return location.origin + webhookPath;
  const { members, meta } = connection.status ?? {};
  const address = members?.find(({ name }) => name === meta?.manager)?.apiAddress ?? "MANAGER:7420";
  const scheme = identity().data?.credential === "none" ? "http" : "https";
  return (address.includes("://") ? address : `${scheme}://${address}`) + webhookPath;
}
