// Describes elements and patches the document to match. Nothing here parses markup, so data always stays text.

const SVG_TAGS = new Set(["svg", "path"]);
/** @type {WeakMap<Node, VNode>} */
const rendered = new WeakMap();

/**
 * Props are attributes, except `on…` handlers, `value`, `checked`, `--custom` properties, `key` (the identity among siblings)
 * and `updated` (called with the element after each patch).
 * @param {string} selector A tag and its classes, such as "a.button.primary".
 * @param {Props} [props]
 * @param {...Child} children
 * @returns {VNode}
 */
export function h(selector, props = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  return { tag, props: classes.length ? { class: classes.join(" "), ...props } : props, children: flatten(children) };
}

/** An absent child keeps its position, so that its siblings keep their elements. @type {(child: Child) => VNode["children"]} */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  return [typeof child === "object" ? child : child === false ? "" : String(child ?? "")];
}

/** Reuses elements where it can, which keeps focus, selection and scroll positions. @param {Element} parent @param {VNode["children"]} children */
export function patch(parent, children) {
  /** @type {(child: VNode | string | undefined, index: number) => string} */
  const identity = (child, index) =>
    typeof child === "object" ? `${child.tag} ${child.props.key ?? `#${index}`}` : `#${index}`;
  const before = [...parent.childNodes];
  const reusable = new Map(before.map((node, index) => [identity(rendered.get(node), index), node]));
  const nodes = children.map((child, index) => reusable.get(identity(child, index)) ?? create(child));
  const kept = new Set(nodes);
  for (const node of before) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  nodes.forEach((node, index) => {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
    const child = children[index];
    if (typeof child === "object") update(/** @type {HTMLElement} */ (node), child);
    else if (node.nodeValue !== child) node.nodeValue = child;
  });
}

/** @param {VNode | string} child */
function create(child) {
  if (typeof child === "string") return document.createTextNode(child);
  return SVG_TAGS.has(child.tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", child.tag)
    : document.createElement(child.tag);
}

/** @param {HTMLElement} element @param {VNode} view */
function update(element, view) {
  const old = rendered.get(element);
  if (old === view) return;
  rendered.set(element, view);
  if (view.children.length || old?.children.length) patch(element, view.children);
  for (const name in { ...old?.props, ...view.props }) {
    const value = view.props[name];
    if (name === "key" || name === "updated" || value === old?.props[name]) continue;
    if (name.startsWith("on")) Reflect.set(element, name, value);
    else if (name.startsWith("--")) element.style.setProperty(name, String(value ?? ""));
    else if (name === "checked") Reflect.set(element, name, Boolean(value));
    else if (name === "value") Reflect.set(element, name, value ?? "");
    else if (value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  if (typeof view.props.updated === "function") view.props.updated(element);
}
