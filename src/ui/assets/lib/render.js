// The render loop, and state that lives as long as a view uses it.

import { h, patch } from "./dom.js";

/** @type {Map<string, {value: unknown, lifetime: AbortController, frame: number}>} */
const retained = new Map();
/** @type {() => Child} */
let root = () => "";
let frame = 0;
let scheduled = false;
let notBefore = 0;

/** @param {() => Child} view */
export function mount(view) {
  root = view;
  // Handlers only change state.
  for (const event of ["click", "input", "change", "submit", "close", "hashchange", "resize"])
    addEventListener(event, redraw, true);
  render();
}

/** Schedules a render. Rendering gets at most half of the time, however fast the cluster changes. */
export function redraw() {
  if (scheduled) return;
  scheduled = true;
  setTimeout(render, Math.max(0, notBefore - performance.now()));
}

function render() {
  const start = performance.now();
  scheduled = false;
  frame += 1;
  patch(/** @type {Element} */ (document.getElementById("app")), h("div", {}, root()).children);
  for (const [key, entry] of retained) {
    if (entry.frame === frame) continue;
    entry.lifetime.abort();
    retained.delete(key);
  }
  notBefore = performance.now() + Math.max(16, performance.now() - start);
}

/**
 * Returns the value of `key`, creating it on first use. Its signal aborts after the first render that does not use it.
 * @template T
 * @param {unknown} key
 * @param {(signal: AbortSignal) => T} create
 */
export function retain(key, create) {
  const id = JSON.stringify(key);
  let entry = retained.get(id);
  if (!entry) {
    const lifetime = new AbortController();
    retained.set(id, (entry = { value: create(lifetime.signal), lifetime, frame }));
  }
  entry.frame = frame;
  return /** @type {T} */ (entry.value);
}
