// Variables as the lines of a .env file.

/** @type {Record<string, string>} */
const ESCAPES = { "\n": "\\n", "\r": "\\r" };

/** Compose reads the result back as exactly this value. @param {string} value */
function quoted(value) {
  if (/^[\w@%+=:,./-]*$/.test(value)) return value;
  if (!/['\\\r\n]/.test(value)) return `'${value}'`;
  return `"${value.replace(/["\\$\r\n]/g, (character) => ESCAPES[character] ?? `\\${character}`)}"`;
}

/** @param {Record<string, string>} [variables] */
export const variablesText = (variables = {}) =>
  Object.keys(variables)
    .sort()
    .map((name) => `${name}=${quoted(variables[name])}\n`)
    .join("");

/** Reads NAME=VALUE lines. It removes the quotes around a value, and expands nothing. @param {string} text */
export function parseVariables(text) {
  /** @type {Map<string, string>} */
  const values = new Map();
  for (const [index, line] of text.split("\n").entries()) {
    if (/^\s*(#|$)/.test(line)) continue;
    const assignment = /^\s*(?:export\s+)?([^\s=]+)\s*=(.*)$/s.exec(line);
    if (!assignment) return { values: {}, invalidLine: index + 1 };
    values.set(assignment[1], assignment[2].trim().replace(/^(["'])(.*)\1$/s, "$2"));
  }
  return { values: Object.fromEntries(values) };
}
