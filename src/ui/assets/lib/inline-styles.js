// xterm.js styles itself with <style> elements and style attributes, which the content security policy refuses. While a
// terminal is open, new elements make the same changes through the CSS object model, which the policy leaves to scripts.
// xterm.js has an option for the document to use, but ignores it for its rows and its scroll bar.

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

/** Applies until `signal` aborts. @param {AbortSignal} signal */
export function convertInlineStyles(signal) {
  const createElement = (/** @type {string} */ tag) =>
    tag === "style" ? styleElement(signal) : Object.assign(create(tag), { setAttribute });
  Reflect.set(document, "createElement", createElement);
  signal.addEventListener("abort", () => Reflect.deleteProperty(document, "createElement"));
}
