// Holds the credentials and chooses the manager. A heartbeat moves to another when this one dies or has no leader.

import { redraw } from "../lib/render.js";
import { ApiError, unary } from "./transport.js";

const HEARTBEAT_MS = 400;
const PROBE_TIMEOUT_MS = 3000;
/** A cluster without a leader for this long is reported as having no quorum. */
const ELECTION_MS = 3000;
/** How many managers to try through `quorate ui`, which maps a number to each. */
const PROXY_TARGETS = 9;

export const connection = {
  /** @type {Responses["RaftService/GetRaftStatus"] | undefined} */
  status: undefined,
  /** Why the last heartbeat failed. @type {ApiError | undefined} */
  error: undefined,
  /** @type {number | undefined} */
  leaderlessSince: undefined,
  /** Aborts when requests must move to another manager. */
  current: new AbortController(),
  /** Aborts when waiting calls must give up their connections, and retry. */
  calls: new AbortController(),
};

/** An origin, or a number for `quorate ui`. @type {string | number} */
let target = "";

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Resolves once the tab is visible. Hidden tabs make no requests. */
export async function visible() {
  while (document.hidden)
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
}

export const token = () => sessionStorage.getItem("key") ?? sessionStorage.getItem("token");

/** @returns {import("./transport.js").Endpoint} */
export function endpoint(to = target, bearer = token()) {
  /** @type {Record<string, string>} */
  const headers = bearer ? { authorization: `Bearer ${bearer}` } : {};
  return typeof to === "number"
    ? { origin: "", headers: { ...headers, "quorate-failovers": `${to}` } }
    : { origin: to, headers };
}

/** Behind a load balancer there are no alternatives: it does the failover. */
function alternatives() {
  if (sessionStorage.getItem("key")) return [...Array(PROXY_TARGETS).keys()];
  const urls = (connection.status?.members ?? []).map(
    (member) => `${location.protocol}//${member.apiAddress?.replace(/^\w+:\/\//, "")}`,
  );
  const origins = urls.filter((url) => URL.canParse(url)).map((url) => new URL(url).origin);
  return [location.origin, location.origin.replace("//localhost:", "//127.0.0.1:")].some((own) => origins.includes(own))
    ? ["", ...origins]
    : [];
}

/** @param {string | number} to */
async function probe(to, bearer = token()) {
  return {
    to,
    status: await unary(endpoint(to, bearer), "RaftService/GetRaftStatus", {}, AbortSignal.timeout(PROBE_TIMEOUT_MS)),
  };
}

/** Prefers a manager with a leader, and then the current one. */
async function choose(bearer = token()) {
  const own = probe(target, bearer);
  const settled = await own.then(
    ({ status }) => status.meta.leader,
    (error) => !ApiError.from(error).transient,
  );
  if (settled) return own;
  // `quorate ui` is one host with six connections. Calls to a frozen manager could hold all that the probes need.
  if (sessionStorage.getItem("key") && (await own.catch(() => undefined)) === undefined) {
    connection.calls.abort();
    connection.calls = new AbortController();
  }
  const others = alternatives()
    .filter((to) => to !== target)
    .map((to) => probe(to, bearer));
  return Promise.any(others.map(async (other) => ((await other).status.meta.leader ? other : Promise.reject())))
    .catch(() => own)
    .catch(() => Promise.any(others))
    .catch(() => own);
}

/** @param {Awaited<ReturnType<typeof probe>>} chosen */
function adopt({ to, status }) {
  if (to !== target) {
    target = to;
    connection.current.abort();
    connection.current = new AbortController();
  }
  connection.status = status;
  connection.error = undefined;
  connection.leaderlessSince = status.meta.leader ? undefined : (connection.leaderlessSince ?? Date.now());
}

export const needsLogin = () => connection.error?.code === "unauthenticated";

export async function heartbeat() {
  for (;;) {
    await visible();
    if (!needsLogin()) {
      await choose().then(adopt, (error) => (connection.error = ApiError.from(error)));
      redraw();
    }
    await sleep(HEARTBEAT_MS);
  }
}

/** Keeps the token for this tab if the cluster accepts it. @param {string} bearer */
export async function logIn(bearer) {
  adopt(await choose(bearer));
  sessionStorage.setItem("token", bearer);
}

export function logOut() {
  sessionStorage.clear();
  location.reload();
}

export function clusterState() {
  if (connection.error) return "offline";
  if (connection.leaderlessSince === undefined) return "live";
  return Date.now() - connection.leaderlessSince < ELECTION_MS ? "electing" : "no-quorum";
}
