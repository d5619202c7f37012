// Values as text.

/** An enum value without its two-word prefix: TASK_STATE_RUNNING is "running". @param {string} value */
export const word = (value, prefix = 2) => value.split("_").slice(prefix).join(" ").toLowerCase();

/** @param {number} n @param {string} noun */
export const count = (n, noun) => `${n.toLocaleString("en")} ${noun}${n === 1 ? "" : "s"}`;

/** Always in cores, because "2m" reads as minutes. @param {number} millis */
export const cpu = (millis) => count(Number((millis / 1000).toFixed(millis < 100 ? 3 : 2)), "core");

/** @param {number} size */
export function bytes(size) {
  const unit = Math.min(5, Math.floor(Math.log2(Math.max(1, size)) / 10));
  return `${Number((size / 1024 ** unit).toFixed(1))} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][unit]}`;
}

/** "1.5 of 4 GiB": a shared unit appears once. @param {string} part @param {string} whole */
export const share = (part, whole) => {
  const unit = (/** @type {string} */ amount) => amount.split(" ")[1]?.replace(/s$/, "");
  return `${unit(part) === unit(whole) ? part.split(" ")[0] : part} of ${whole}`;
};

/** @param {number} seconds */
export function duration(seconds) {
  for (const [unit, size] of Object.entries({ d: 86400, h: 3600, m: 60 })) {
    if (seconds >= size) return `${Math.floor(seconds / size)}${unit}`;
  }
  return `${Math.max(0, Math.floor(seconds))}s`;
}

/** Agents report a delay to the millisecond, as in "restarting in 51s200ms". */
export const roundDelays = (message = "") => message.replace(/\b(in (?:\d+m)?\d+s)\d+ms\b/g, "$1");

/** Cuts image digests to the twelve digits that Docker shows. @param {string} text */
export const shortDigests = (text) => text.replace(/\b(sha256:[0-9a-f]{12})[0-9a-f]{52}\b/g, "$1");

/** A duration of the API, such as "5400s", as "1h 30m". @param {string} value */
export function exactDuration(value) {
  const seconds = parseFloat(value);
  const parts = { h: Math.floor(seconds / 3600), m: Math.floor(seconds / 60) % 60, s: Math.round(seconds % 60) };
  const named = Object.entries(parts).flatMap(([unit, amount]) => (amount ? `${amount}${unit}` : []));
  return named.join(" ") || "0s";
}

/** The parts of a list that a user has typed. */
export const items = (text = "", separator = ",") =>
  text
    .split(separator)
    .map((item) => item.trim())
    .filter(Boolean);

export const firstLine = (text = "") => text.split("\n", 1)[0];

/** The local time of day. @param {string | number} time */
export const clock = (time) => new Date(time).toTimeString().slice(0, 8);

/** @param {Named} object */
export const fullName = ({ namespace, name }) => `${namespace}/${name}`;

/** @param {Named} object */
export const shortName = (object) => (object.namespace === "default" ? object.name : fullName(object));

/** @param {{namespace: string, job: string, slot?: number}} task */
export const taskName = ({ namespace, job, slot = 0 }) => `${shortName({ namespace, name: job })}[${slot}]`;

/** A command line that is safe to paste into a shell. @param {string[]} args */
export const commandLine = (args) =>
  ["quorate", ...args]
    .map((arg) => (/^[\w@%+=:,./-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`))
    .join(" ");

const QUOTED = /'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)/g;
const WORD = new RegExp(String.raw`(?:${QUOTED.source}|[^\s'"\\])+`, "g");

/** Splits a command as a shell does, but expands nothing. Undefined if a quote is not closed. @param {string} text */
export function commandWords(text) {
  if (text.replace(WORD, "").trim()) return undefined;
  return (text.match(WORD) ?? []).map((word) =>
    word.replace(QUOTED, (_, single, double, escaped) => single ?? escaped ?? double.replace(/\\(["\\$`])/g, "$1")),
  );
}

export const fromBase64 = (text = "") => Uint8Array.from(atob(text), (c) => c.charCodeAt(0));

/** @param {Uint8Array} bytes */
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));

/** Orders n2 before n10. */
export const natural = new Intl.Collator("en", { numeric: true }).compare;
