// Small building blocks.

import { h } from "../lib/dom.js";
import { commandLine, duration, shortName } from "../lib/format.js";
import { redraw, retain } from "../lib/render.js";

/** The address of a page. @param {...string} parts */
export const href = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;

/** @param {Named} job */
export const jobLink = (job) => h("a.name", { href: href("jobs", job.namespace, job.name) }, shortName(job));

/** @param {string} namespace @param {string[]} names */
export const jobLinks = (namespace, names) =>
  h(
    "span.wrap",
    {},
    [...new Set(names)].map((name) => jobLink({ namespace, name })),
  );

/** @param {string} [name] */
export const nodeLink = (name) => name && h("a.name", { href: href("nodes", name) }, name);

/** @param {Status} status */
export const badge = ({ word, tone }) => h(`span.badge.${tone}`, {}, word);

/** @param {...Child} text */
export const muted = (...text) => h("span.muted", {}, text);

/** @param {Child} text */
export const code = (text) => h("code", {}, text);

/** @param {string} [time] */
export const ago = (time) =>
  time && h("time.muted", { datetime: time, title: time }, `${duration((Date.now() - Date.parse(time)) / 1000)} ago`);

/** @param {Labels} [labels] */
export const chips = (labels) =>
  labels &&
  h(
    "span.wrap",
    {},
    Object.entries(labels).map(([key, value]) => h("code.chip", {}, `${key}=${value}`)),
  );

/** A bar that illustrates figures shown beside it. @param {number} value @param {number} total @param {Tone} tone */
export const meter = (value, total, tone) =>
  h(`span.meter.${tone}`, { "--fill": `${total ? Math.min(100, (100 * value) / total) : 0}%` });

/** @param {Tone} tone @param {...Child} content */
export const notice = (tone, ...content) =>
  h(`div.notice.${tone}`, { role: tone === "bad" ? "alert" : "status" }, content);

/** @param {string} title @param {Child} body @param {Child} [tools] */
export const card = (title, body, tools) =>
  h("section.card", { "aria-label": title }, h("header", {}, h("h2", {}, title), h("div.wrap", {}, tools)), body);

/** Empty values are left out. @param {Record<string, Child>} values */
export const facts = (values) =>
  h(
    "dl.card.facts",
    {},
    Object.entries(values).map(
      ([name, value]) => Boolean(value) && h("div", {}, h("dt", {}, name), h("dd", {}, value)),
    ),
  );

/** The top of a page. @param {string} title @param {{about?: Child, status?: Status, tools?: Child}} parts */
export function heading(title, { about, status, tools }) {
  const updated = () => (document.title = `${title} · Quorate`);
  return h(
    "header.heading",
    { updated },
    h("div", {}, h("div.wrap", {}, h("h1", {}, title), status && badge(status)), h("p.muted", {}, about)),
    h("div.wrap", {}, tools),
  );
}

/** Text with a button that copies it. @param {string} selector @param {string} text */
function copyable(selector, text) {
  const state = retain(["copy", text], () => ({ copiedAt: 0 }));
  const onclick = (/** @type {{target: Element}} */ { target }) => {
    getSelection()?.selectAllChildren(target.previousSibling ?? target);
    // Unlike navigator.clipboard, this also works over plain HTTP.
    if (document.execCommand("copy")) state.copiedAt = Date.now();
    setTimeout(redraw, 1600);
  };
  return h(
    selector,
    {},
    code(text),
    h("button", { type: "button", onclick }, Date.now() - state.copiedAt < 1500 ? "Copied" : "Copy"),
  );
}

/** A command line to copy. @param {...string} args */
export const cli = (...args) => copyable("div.cli", commandLine(args));

/** A value to copy. @param {string} label @param {string} value */
export const copyField = (label, value) =>
  h("div.field", { role: "group", "aria-label": label }, h("span", {}, label), copyable("div.cli.value", value));

/** The props of an input whose text the browser must not change, remember or send to a spelling service. */
export const VERBATIM = { autocomplete: "off", autocapitalize: "off", autocorrect: "off", spellcheck: "false" };

/** The props of an input that edits `state[field]`. @type {<K extends string>(state: Record<NoInfer<K>, string>, field: K) => Props} */
export const bind = (state, field) => ({
  value: state[field],
  oninput: (event) => {
    state[field] = event.target.value;
  },
});

/** Sets `state[field]` to "on" or "". @type {<K extends string>(state: Record<NoInfer<K>, string>, field: K, ...label: Child[]) => VNode} */
export const checkbox = (state, field, ...label) =>
  h(
    "label.check",
    {},
    h("input", {
      type: "checkbox",
      checked: Boolean(state[field]),
      oninput: (event) => {
        state[field] = event.target.checked ? "on" : "";
      },
    }),
    h(
      "span",
      {},
      label.map((part) => [part, " "]),
    ),
  );

/** The props of a row of links that scrolls sideways on a phone. It brings the current link into view. @param {string} label @param {string} current */
export function navigation(label, current) {
  const last = retain(["navigation", label], () => ({ place: "" }));
  const updated = (/** @type {HTMLElement} */ row) => {
    const place = `${current} ${row.clientWidth}`;
    const link = row.querySelector("[aria-current]")?.getBoundingClientRect();
    if (last.place === place || !link) return;
    last.place = place;
    row.scrollLeft += link.left - row.getBoundingClientRect().left - (row.clientWidth - link.width) / 2;
  };
  return { "aria-label": label, updated };
}

/** @param {string} label @param {string} current @param {[title: string, address: string][]} pages */
export const tabs = (label, current, pages) =>
  h(
    "nav.tabs",
    navigation(label, current),
    pages.map(([title, address]) =>
      h("a", { key: title, href: address, "aria-current": title === current && "page" }, title),
    ),
  );

/** Content that is hidden until the user opens it. @param {string} summary @param {Child} content */
export const disclosure = (summary, content) =>
  h("details", {}, h("summary", {}, summary), h("div.stack", {}, content));

/** A button that opens a list of buttons. @param {string} label @param {Child} buttons */
export function menu(label, buttons) {
  const state = retain(["menu", label], (signal) => {
    const created = { isOpen: false };
    const close = () => {
      created.isOpen = false;
      redraw();
    };
    addEventListener("click", close, { signal });
    addEventListener("keyup", (event) => event.key === "Escape" && close(), { signal });
    return created;
  });
  const onclick = (/** @type {Event} */ event) => {
    state.isOpen = !state.isOpen;
    event.stopPropagation();
  };
  return h(
    "div.menu",
    { key: label },
    h("button.button", { "aria-expanded": String(state.isOpen), onclick }, label),
    state.isOpen && h("div.card", {}, buttons),
  );
}

/** @param {string} label @param {VNode} input */
export const field = (label, input) => h("label.field", {}, h("span", {}, label), input);

/** @param {string} label @param {Props} props @param {[value: string, text: string][]} options */
export const select = (label, props, options) =>
  h(
    "select",
    { "aria-label": label, ...props },
    options.map(([value, text]) => h("option", { key: value, value }, text)),
  );

/** A search box, and a test for whether a text has all of its words. @param {string} label */
export function filter(label) {
  const state = retain(["filter", location.hash, label], () => ({ text: "" }));
  const words = state.text.toLowerCase().split(/\s+/).filter(Boolean);
  return {
    input: h("input", {
      type: "search",
      "aria-label": label,
      placeholder: label,
      "aria-keyshortcuts": "/",
      ...bind(state, "text"),
    }),
    active: words.length > 0,
    matches: (/** @type {string} */ text) => words.every((word) => text.toLowerCase().includes(word)),
  };
}
