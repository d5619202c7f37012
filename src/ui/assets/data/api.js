// Calls, live queries and streams that carry on across managers.

import { redraw, retain } from "../lib/render.js";
import { connection, endpoint, sleep, visible } from "./connection.js";
import { ApiError, stream, unary } from "./transport.js";

/** Reads use the manager's own state, so that pages work without a quorum. */
export const STALE = { read: { consistency: "CONSISTENCY_STALE" } };
const CALL_TIMEOUT_MS = 30_000;
const RETRY_WINDOW_MS = 15_000;
const RETRY_MS = 300;
/** Managers send keepalives at least every 10 s. */
const SILENCE_MS = 25_000;

/** @type {<M extends Method>(method: M, request: object, ...signals: AbortSignal[]) => Promise<Responses[M]>} */
export const attempt = (method, request, ...signals) =>
  unary(
    endpoint(),
    method,
    request,
    AbortSignal.any([
      ...signals,
      connection.current.signal,
      connection.calls.signal,
      AbortSignal.timeout(CALL_TIMEOUT_MS),
    ]),
  );

/** Retries through an election. @type {<M extends Method>(method: M, request: object) => Promise<Responses[M]>} */
export async function call(method, request) {
  for (const deadline = Date.now() + RETRY_WINDOW_MS; ; await sleep(RETRY_MS)) {
    try {
      return await attempt(method, request);
    } catch (caught) {
      const error = ApiError.from(caught);
      if (!error.transient || Date.now() > deadline) throw error;
    }
  }
}

/** The request ID makes retries take effect once. @type {typeof call} */
export async function write(method, request) {
  try {
    return await call(method, { ...request, requestId: `ui-${crypto.getRandomValues(new Uint32Array(4)).join("-")}` });
  } catch (caught) {
    const error = ApiError.from(caught);
    if (error.transient) error.message += ". The change may still take effect: check before you repeat it.";
    throw error;
  }
}

/**
 * Keeps the result of `load` current while a view uses it.
 * @template T
 * @param {unknown} key
 * @param {(signal: AbortSignal, previous?: T) => Promise<T>} load
 * @param {number} [interval] Milliseconds between loads. By default, it loads when the cluster's state changes.
 */
export function poll(key, load, interval) {
  return retain(key, (signal) => {
    /** @type {Loadable<T>} */
    const result = {};
    const revision = () => !interval && connection.status?.meta.appliedRevision;
    void (async () => {
      while (!signal.aborted) {
        const [seen, start] = [revision(), Date.now()];
        try {
          Object.assign(result, { data: await load(signal, result.data), error: undefined });
        } catch (error) {
          result.error = ApiError.from(error);
          if (!result.error.transient) result.data = undefined;
        }
        redraw();
        const due = Date.now() + (result.error?.transient ? RETRY_MS : (interval ?? 10_000));
        // Slow queries repeat less often.
        await sleep(Math.min(Date.now() - start, 2000));
        while (Date.now() < due && revision() === seen && !signal.aborted) await sleep(50);
        await visible();
      }
    })();
    return result;
  });
}

/** @type {<M extends Method>(method: M, request: object, interval?: number) => Loadable<Responses[M]>} */
export const query = (method, request, interval) =>
  poll([method, request], (signal) => attempt(method, request, signal), interval);

/** Every page of a listing. @type {<M extends Method, T>(method: M, request: object, items: (page: Responses[M]) => T[] | undefined) => Loadable<T[]>} */
export function list(method, request, items) {
  return poll([method, request], async (signal) => {
    const all = [];
    let pageToken = "";
    do {
      const page = await attempt(method, { ...request, ...STALE, pageSize: 1000, pageToken }, signal);
      all.push(...(items(page) ?? []));
      pageToken = /** @type {{nextPageToken?: string}} */ (page).nextPageToken ?? "";
    } while (pageToken);
    return all;
  });
}

/**
 * Reopens a stream until it completes or `signal` aborts. A hidden tab closes it, because all tabs share a few connections.
 * @template {Method} M
 * @param {M} method
 * @param {AbortSignal} signal
 * @param {{request: () => object, message: (message: Responses[M]) => void, error: (error: ApiError) => void, transport?: typeof stream}} handlers
 */
export async function follow(method, signal, handlers) {
  while (!signal.aborted) {
    await visible();
    const open = new AbortController();
    const close = () => open.abort();
    document.addEventListener("visibilitychange", close, { signal: open.signal });
    let watchdog = setTimeout(close, SILENCE_MS);
    try {
      const any = AbortSignal.any([signal, open.signal, connection.current.signal]);
      for await (const message of (handlers.transport ?? stream)(endpoint(), method, handlers.request(), any)) {
        clearTimeout(watchdog);
        watchdog = setTimeout(close, SILENCE_MS);
        handlers.message(message);
      }
      return;
    } catch (caught) {
      const error = ApiError.from(caught);
      handlers.error(error);
      redraw();
      await sleep(error.transient ? RETRY_MS : 2000);
    } finally {
      clearTimeout(watchdog);
      close();
    }
  }
}
