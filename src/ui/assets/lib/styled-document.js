// xterm.js styles itself with <style> elements and style attributes, which the content security policy refuses. It gets
// a document whose elements make the same changes through the CSS object model, which the policy leaves to scripts.

/** An inert stand-in for a <style> element. @param {AbortSignal} signal Removes its rules. */
function styleElement(signal) {
  const sheet = new CSSStyleSheet();
  document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet];
  signal.addEventListener("abort", () => {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet);
  });
  const set = (/** @type {string} */ rules) => sheet.replaceSync(rules);
  return Object.defineProperty(document.createElement("template"), "textContent", { set });
}

/** @this {HTMLElement} @param {string} name @param {string} value */
function setAttribute(name, value) {
  if (name === "style") this.style.cssText = value;
  else Element.prototype.setAttribute.call(this, name, value);
}

/** @param {AbortSignal} signal */
export function styledDocument(signal) {
  const createElement = (/** @type {string} */ tag) =>
    tag === "style" ? styleElement(signal) : Object.assign(document.createElement(tag), { setAttribute });
  return new Proxy(document, {
    get(target, name) {
      const value = Reflect.get(target, name);
      if (name === "createElement") return createElement;
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}
