// xterm.js styles itself with <style> elements and style attributes, which the content security policy refuses. It gets
// a document whose elements make the same changes through the CSS object model, which the policy leaves to scripts.

const create = document.createElement.bind(document);

/** An inert stand-in for a <style> element. @param {AbortSignal} signal Removes its rules. */
function styleElement(signal) {
  const sheet = new CSSStyleSheet();
  document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet];
  signal.addEventListener("abort", () => {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet);
  });
  const set = (/** @type {string} */ rules) => sheet.replaceSync(rules);
  return Object.defineProperty(create("template"), "textContent", { set });
}

/** @this {HTMLElement} @param {string} name @param {string} value */
function setAttribute(name, value) {
  if (name === "style") this.style.cssText = value;
  else Element.prototype.setAttribute.call(this, name, value);
}

/**
 * Calls `build` with such a document. While it runs, the real one creates the same elements, because xterm.js uses that
 * for its scroll bar whatever it is given.
 * @template T
 * @param {AbortSignal} signal
 * @param {(styled: Document) => T} build
 */
export function withStyledDocument(signal, build) {
  const createElement = (/** @type {string} */ tag) =>
    tag === "style" ? styleElement(signal) : Object.assign(create(tag), { setAttribute });
  const styled = new Proxy(document, {
    get(target, name) {
      const value = name === "createElement" ? createElement : Reflect.get(target, name);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
  Reflect.set(document, "createElement", createElement);
  try {
    return build(styled);
  } finally {
    Reflect.deleteProperty(document, "createElement");
  }
}
