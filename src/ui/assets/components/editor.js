// A text area with line numbers that marks the lines with errors.

import { h } from "../lib/dom.js";

/** The problem to select after the next render, which may show another file. @type {Problem | undefined} */
let target;

/** @param {Props} props @param {Problem[]} errors */
export function editor(props, errors) {
  const numbers = String(props.value)
    .split("\n")
    .map((_, index) => index + 1);
  return h(
    "div.editor",
    {},
    h(
      "div",
      {},
      h("pre.muted", { "aria-hidden": "true" }, numbers.join("\n")),
      h("textarea", {
        "aria-label": "File content",
        "aria-invalid": errors.length > 0 && "true",
        wrap: "off",
        spellcheck: "false",
        autocapitalize: "off",
        updated: selectTarget,
        ...props,
      }),
      errors.map(({ line }) => line && h("mark.bad", { "--line": line })),
    ),
  );
}

/** Selects from the problem's position to the end of its line. @param {Problem} problem */
export function goTo(problem) {
  target = problem;
}

/** @param {HTMLTextAreaElement} area */
function selectTarget(area) {
  if (!target) return;
  const { line = 1, column = 1 } = target;
  target = undefined;
  const lines = area.value.split("\n");
  const end = lines.slice(0, line).join("\n").length;
  area.setSelectionRange(end - [...(lines[line - 1] ?? "")].slice(column - 1).join("").length, end);
  area.focus();
  const lineHeight = parseFloat(getComputedStyle(area).lineHeight);
  area.closest(".editor")?.scrollTo(0, (line - 4) * lineHeight);
}
