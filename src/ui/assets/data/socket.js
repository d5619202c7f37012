// A streaming call over a WebSocket. Unlike fetch, it can send while it receives, and is not one of the six connections
// that a browser allows over HTTP/1.1. ../../socket.rs describes the protocol.

import { ApiError, envelope, messages } from "./transport.js";

/** @import {Endpoint} from "./transport.js" */

/** The server's limit on a message. */
const PART_BYTES = 32 << 10;

/**
 * A part of the response is acknowledged when the next one is needed, so the server sends no faster than it is read.
 * @template {Method} M
 * @param {Endpoint} to
 * @param {M} method
 * @param {AbortSignal} signal
 */
export function openCall(to, method, signal) {
  const origin = (to.origin || location.origin).replace("http", "ws");
  const socket = new WebSocket(`${origin}/api/socket/quorate.api.v1.${method}`);
  socket.binaryType = "arraybuffer";
  /** @type {(ArrayBuffer | string)[]} */
  const received = [];
  /** @type {(value?: unknown) => void} */
  let wake = () => {};
  let hasOpened = false;
  const opened = new Promise((resolve) => (socket.onopen = resolve));
  const transmit = (/** @type {string | Uint8Array<ArrayBuffer>} */ data) =>
    void opened.then(() => socket.readyState === WebSocket.OPEN && socket.send(data));
  void opened.then(() => (hasOpened = true));
  transmit(JSON.stringify(to.headers));
  socket.onmessage = ({ data }) => wake(received.push(data));
  socket.onclose = () => wake();
  signal.addEventListener("abort", () => wake(socket.close()));

  let hasUnacknowledged = false;
  const read = async () => {
    if (hasUnacknowledged) transmit("");
    while (!received.length && socket.readyState <= WebSocket.OPEN) await new Promise((resolve) => (wake = resolve));
    const part = signal.aborted ? undefined : received.shift();
    if (typeof part === "string") throw new ApiError(JSON.parse(part));
    if (!hasOpened)
      throw new ApiError({
        message: "no WebSocket could be opened: a manager is down, or a proxy blocks it",
      });
    hasUnacknowledged = true;
    return part && new Uint8Array(part);
  };
  return {
    /** @type {AsyncGenerator<Responses[M]>} */
    responses: messages(read),
    send(/** @type {object} */ message) {
      const bytes = envelope(message);
      for (let start = 0; start < bytes.length; start += PART_BYTES)
        transmit(bytes.subarray(start, start + PART_BYTES));
    },
    endRequest: () => transmit(new Uint8Array()),
  };
}

/** Like `stream`. @type {typeof import("./transport.js").stream} */
export function socketStream(to, method, request, signal) {
  const call = openCall(to, method, signal);
  call.send(request);
  call.endRequest();
  return call.responses;
}
