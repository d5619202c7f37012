// The Connect protocol with JSON, against one manager.

/** @typedef {{origin: string, headers: Record<string, string>}} Endpoint */
/** @typedef {{reason?: string, fieldViolations?: {field: string, description: string}[]}} Detail */

const END_OF_STREAM = 2;

export class ApiError extends Error {
  /** @param {{code?: string, message?: string, details?: {debug?: Detail}[]}} body */
  constructor({ code = "unavailable", message = "no manager responds", details = [] }) {
    super(message);
    this.code = code;
    this.reason = details.find((detail) => detail.debug?.reason)?.debug?.reason;
    this.violations = details.flatMap((detail) => detail.debug?.fieldViolations ?? []);
    /** Whether the same request may succeed later. */
    this.transient = ["unavailable", "deadline_exceeded", "canceled"].includes(code) || this.reason === "OVERLOADED";
  }

  /** Anything else is a network failure. @param {unknown} error */
  static from(error) {
    return error instanceof ApiError ? error : new ApiError({});
  }
}

/** @type {(to: Endpoint, method: Method, type: string, body: BodyInit, signal: AbortSignal) => Promise<Response>} */
async function post(to, method, type, body, signal) {
  const headers = { ...to.headers, "content-type": type };
  const response = await fetch(`${to.origin}/api/quorate.api.v1.${method}`, { method: "POST", headers, body, signal });
  if (response.ok) return response;
  const code = response.status < 500 ? "unknown" : "unavailable";
  throw new ApiError(
    await response.json().catch(() => ({ code, message: `a proxy responded with HTTP ${response.status}` })),
  );
}

/** @type {<M extends Method>(to: Endpoint, method: M, request: object, signal: AbortSignal) => Promise<Responses[M]>} */
export async function unary(to, method, request, signal) {
  return (await post(to, method, "application/json", JSON.stringify(request), signal)).json();
}

/** Ends only if the server completes the stream. @type {<M extends Method>(to: Endpoint, method: M, request: object, signal: AbortSignal) => AsyncGenerator<Responses[M]>} */
export async function* stream(to, method, request, signal) {
  const reader = (await post(to, method, "application/connect+json", envelope(request), signal)).body?.getReader();
  yield* messages(async () => (await reader?.read())?.value);
}

/** One byte of flags, four of length, and the message. @param {object} message */
export function envelope(message) {
  const bytes = concat(new Uint8Array(5), new TextEncoder().encode(JSON.stringify(message)));
  new DataView(bytes.buffer).setUint32(1, bytes.length - 5);
  return bytes;
}

/** The messages of a response body. @param {() => Promise<Uint8Array | undefined>} read Returns its next part. */
export async function* messages(read) {
  let buffer = new Uint8Array();
  const take = async (/** @type {number} */ length) => {
    while (buffer.length < length) {
      const chunk = await read();
      if (!chunk) throw new ApiError({});
      buffer = concat(buffer, chunk);
    }
    const taken = new DataView(buffer.buffer, buffer.byteOffset, length);
    buffer = buffer.subarray(length);
    return taken;
  };
  for (;;) {
    const header = await take(5);
    const message = JSON.parse(new TextDecoder().decode(await take(header.getUint32(1))));
    if (header.getUint8(0) !== END_OF_STREAM) yield message;
    else if (message.error) throw new ApiError(message.error);
    else return;
  }
}

/** @param {Uint8Array} first @param {Uint8Array} second */
function concat(first, second) {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}
