// The status of a stack, as the managers report it.

import { h } from "../lib/dom.js";
import { count, shortName, word } from "../lib/format.js";
import { badge, card, code, href, jobLink, muted, notice } from "./basics.js";
import { table } from "./table.js";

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

/** @param {Named} stack */
export const stackPageLink = (stack) =>
  h("a.name", { href: href("stacks", stack.namespace, stack.name) }, shortName(stack));

/** @param {Stack} stack */
export function worstCondition({ conditions = [], omittedConditions = 0 }) {
  if (!conditions.length) return "";
  const more = conditions.length - 1 + omittedConditions;
  return `${conditions[0].subject}: ${conditions[0].message}${more ? ` (and ${more} more)` : ""}`;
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

/** @param {Stack} stack */
export const conditionCard = ({ conditions, omittedConditions }) =>
  conditions &&
  card(
    "Conditions",
    table(
      "Conditions of the stack",
      conditions,
      [
        ["What", ({ subject }) => subject],
        ["Severity", ({ severity }) => badge(shown(severity))],
        ["Why", ({ message }) => message],
        ["What to do", ({ remedy }) => remedy],
      ],
      { pageSize: 8 },
    ),
    omittedConditions && muted(`${count(omittedConditions, "further condition")} not shown`),
  );

/** @param {Stack} stack */
export const verdictCard = ({ namespace, services }) =>
  services &&
  card(
    "Status",
    table(
      "Status of each service",
      services,
      [
        ["Service", ({ name }) => name],
        ["Status", ({ verdict }) => badge(shown(verdict))],
        ["Details", ({ message }) => message],
        ["Job", ({ job }) => jobLink({ namespace, name: job })],
        ["Version", ({ version }) => version],
        ["Image or program", ({ image }) => code(image)],
      ],
      { key: ({ job, container }) => `${job}/${container}` },
    ),
  );
