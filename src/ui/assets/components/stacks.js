// The status of a stack, as the managers report it.

import { h } from "../lib/dom.js";
import { roundDelays, shortName, word } from "../lib/format.js";
import { href, notice } from "./basics.js";

/** @type {Record<string, Tone>} */
const TONES = {
  healthy: "good",
  progressing: "busy",
  started: "busy",
  pending: "busy",
  warning: "warn",
  degraded: "warn",
  stalled: "warn",
  paused: "warn",
  down: "bad",
  failed: "bad",
};

/** A health, severity or verdict. @param {string} value @returns {Status} */
export const shown = (value) => ({ word: word(value), tone: TONES[word(value)] ?? "idle" });

/** @param {Named} stack @param {...string} tab */
export const stackHref = ({ namespace, name }, ...tab) => href("stacks", namespace, name, ...tab);

/** @param {Named} stack */
export const stackPageLink = (stack) => h("a.name", { href: stackHref(stack) }, shortName(stack));

/** @param {Stack} stack */
export function worstCondition({ conditions = [], omittedConditions = 0 }) {
  if (!conditions.length) return "";
  const more = conditions.length - 1 + omittedConditions;
  return `${conditions[0].subject}: ${roundDelays(conditions[0].message)}${more ? ` (and ${more} more)` : ""}`;
}

/** @param {Stack} stack */
export const operationNotices = ({ operations = [] }) =>
  operations.map(({ kind, author, waitingFor }) =>
    notice(
      "busy",
      `In progress: ${word(kind, 3)} by ${author}`,
      waitingFor && `, waiting for ${waitingFor.join(", ")}`,
    ),
  );

/** @param {Condition} condition */
export const conditionNotice = ({ severity, subject, message, remedy }) =>
  notice(shown(severity).tone, `${subject}: ${message}; ${remedy}`);
