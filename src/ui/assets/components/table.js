// A table that filters, sorts and pages, so that its size in the document is bounded.

import { h } from "../lib/dom.js";
import { natural } from "../lib/format.js";
import { retain } from "../lib/render.js";
import { card, filter, muted } from "./basics.js";
import { empty, loaded } from "./states.js";

/**
 * @template T
 * @param {string} name
 * @param {T[]} rows
 * @param {Column<T>[]} columns
 * @param {{key?: (row: T) => string, pageSize?: number}} [options]
 */
export function table(name, rows, columns, { key, pageSize = 50 } = {}) {
  const state = retain(["table", location.hash, name], () => ({ page: 0, column: "", direction: 1 }));
  const by = columns.find(([title]) => title === state.column)?.[2];
  const sorted = by
    ? rows
        .map((row) => ({ row, value: `${by(row)}` }))
        .sort((a, b) => state.direction * natural(a.value, b.value))
        .map(({ row }) => row)
    : rows;
  const lastPage = Math.max(0, Math.ceil(rows.length / pageSize) - 1);
  state.page = Math.min(state.page, lastPage);
  const first = state.page * pageSize;
  const shown = sorted.slice(first, first + pageSize);

  // Empty columns are left out, such as the reasons while nothing is wrong.
  const filled = columns.filter(([, cell]) => shown.some((row) => (cell(row) ?? "") !== ""));

  const head = filled.map(([title, , sortable]) => {
    const active = title === state.column;
    const onclick = () => Object.assign(state, { page: 0, column: title, direction: active ? -state.direction : 1 });
    return h(
      "th",
      { key: title, scope: "col", "aria-sort": active && (state.direction > 0 ? "ascending" : "descending") },
      sortable ? h("button", { type: "button", onclick }, title) : title,
    );
  });
  const body = shown.map((row) =>
    h(
      "tr",
      { key: key?.(row) },
      filled.map(([title, cell]) => h("td", { key: title, "data-label": title }, cell(row))),
    ),
  );
  const turn = (/** @type {string} */ label, /** @type {number} */ page) =>
    h(
      "button.button",
      { type: "button", disabled: page < 0 || page > lastPage, onclick: () => (state.page = page) },
      label,
    );
  return [
    h("div.scroll", {}, h("table", { "aria-label": name }, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body))),
    lastPage > 0 &&
      h(
        "footer.wrap",
        {},
        muted(`${first + 1}–${first + shown.length} of ${rows.length}`),
        turn("Previous", state.page - 1),
        turn("Next", state.page + 1),
      ),
  ];
}

/**
 * A card with a search box and a table.
 * @template T
 * @param {string} title
 * @param {Loadable<T[]>} source
 * @param {{key: (row: T) => string, search?: (row: T) => unknown[], none: Child, tools?: Child, columns: Column<T>[]}} options
 */
export function listing(title, source, { key, search, none, tools, columns }) {
  const { input, active, matches } = filter(`Filter ${title.toLowerCase()}`);
  const body = loaded(source, (all) => {
    const rows = active ? all.filter((row) => matches([key(row), ...(search?.(row) ?? [])].join(" "))) : all;
    return rows.length ? table(title, rows, columns, { key }) : all.length ? empty("Nothing matches the filter") : none;
  });
  return card(title, body, [tools, Boolean(source.data?.length) && input]);
}
