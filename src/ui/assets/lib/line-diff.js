// Compares and merges texts by line.

/** `number` counts in the old text for a removed line, and otherwise in the new one. @typedef {{kind: "same" | "removed" | "added", text: string, number: number}} Line */

/** Bounds time and memory. Beyond it, all lines between the first and the last change count as replaced. */
const MAX_CELLS = 4_000_000;
const CONTEXT_LINES = 2;

/** Each line keeps its ending, so that a change of that alone is a difference. @param {string} text @returns {string[]} */
const split = (text) => text.match(/[^\n]*\n|[^\n]+/g) ?? [];

/** The positions of a longest common subsequence. @param {string[]} old @param {string[]} next */
function commonLines(old, next) {
  const width = next.length + 1;
  const cells = (old.length + 1) * width;
  if (cells > MAX_CELLS) return [];
  const lengths = new Uint16Array(cells);
  const length = (/** @type {number} */ i, /** @type {number} */ j) => lengths[i * width + j];
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = next.length - 1; j >= 0; j--)
      lengths[i * width + j] =
        old[i] === next[j] ? length(i + 1, j + 1) + 1 : Math.max(length(i + 1, j), length(i, j + 1));
  }
  const pairs = [];
  for (let i = 0, j = 0; i < old.length && j < next.length; ) {
    if (old[i] === next[j]) pairs.push([i++, j++]);
    else if (length(i + 1, j) >= length(i, j + 1)) i++;
    else j++;
  }
  return pairs;
}

/** Every line of both texts. @param {string[]} old @param {string[]} next */
function align(old, next) {
  const shorter = Math.min(old.length, next.length);
  let head = 0;
  while (head < shorter && old[head] === next[head]) head++;
  let tail = 0;
  while (head + tail < shorter && old.at(-1 - tail) === next.at(-1 - tail)) tail++;
  const middle = commonLines(old.slice(head, old.length - tail), next.slice(head, next.length - tail));
  const pairs = [
    ...Array.from({ length: head }, (_, n) => [n, n]),
    ...middle.map(([i, j]) => [head + i, head + j]),
    // The last pair is past both ends, and flushes the remaining changes.
    ...Array.from({ length: tail + 1 }, (_, n) => [old.length - tail + n, next.length - tail + n]),
  ];
  /** @type {Line[]} */
  const lines = [];
  let i = 0;
  let j = 0;
  for (const [inOld, inNext] of pairs) {
    for (; i < inOld; i++) lines.push({ kind: "removed", text: old[i], number: i + 1 });
    for (; j < inNext; j++) lines.push({ kind: "added", text: next[j], number: j + 1 });
    if (j < next.length) lines.push({ kind: "same", text: next[j], number: j + 1 });
    i++;
    j++;
  }
  return lines;
}

/** The changed lines with those around them, in runs of adjacent lines. @param {string} before @param {string} after */
export function hunks(before, after) {
  const lines = align(split(before), split(after));
  /** @type {Line[][]} */
  const found = [];
  let wasShown = false;
  lines.forEach((line, index) => {
    const around = lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1);
    const isShown = around.some(({ kind }) => kind !== "same");
    if (isShown && !wasShown) found.push([]);
    if (isShown) found[found.length - 1].push(line);
    wasShown = isShown;
  });
  return found;
}

/** Lines that take the place of those from `start` to before `end`. @typedef {{start: number, end: number, lines: string[]}} Edit */

/** @param {string[]} old @param {string[]} next */
function edits(old, next) {
  /** @type {Edit[]} */
  const found = [];
  let position = 0;
  let wasSame = true;
  for (const { kind, text } of align(old, next)) {
    if (kind !== "same" && wasSame) found.push({ start: position, end: position, lines: [] });
    if (kind !== "added") position += 1;
    if (kind === "removed") found[found.length - 1].end = position;
    if (kind === "added") found[found.length - 1].lines.push(text);
    wasSame = kind === "same";
  }
  return found;
}

/** Combines two edits of `base`. Where they overlap, `mine` wins. @param {string} base @param {string} mine @param {string} theirs */
export function merge(base, mine, theirs) {
  const lines = split(base);
  const myEdits = edits(lines, split(mine));
  const isAlsoMine = (/** @type {Edit} */ edit) => myEdits.some((my) => JSON.stringify(my) === JSON.stringify(edit));
  const overlaps = (/** @type {Edit} */ edit) =>
    !base || myEdits.some((my) => my.start < edit.end && edit.start < my.end);
  const theirEdits = edits(lines, split(theirs)).filter((edit) => !isAlsoMine(edit));
  const kept = myEdits.length ? theirEdits.filter((edit) => !overlaps(edit)) : theirEdits;
  // From the end, so that the positions of the remaining edits stay valid.
  for (const edit of [...myEdits, ...kept].sort((a, b) => b.start - a.start || b.end - a.end))
    lines.splice(edit.start, edit.end - edit.start, ...edit.lines);
  const isUnterminated = (/** @type {string} */ line, /** @type {number} */ index) =>
    index < lines.length - 1 && !line.endsWith("\n");
  const text = lines.map((line, index) => (isUnterminated(line, index) ? `${line}\n` : line)).join("");
  return { text, hasOverlap: kept.length < theirEdits.length };
}
