// Who is logged in, and the selected namespace. The managers enforce permissions; here they only shape the page.

import { query } from "./api.js";

export const identity = () => query("AuthService/WhoAmI", {}, 5000);

/** An empty namespace means all. @param {string} verb @param {string} resource */
export function can(verb, resource, namespace = "") {
  const covers = (/** @type {string[]} */ values, /** @type {string} */ value) =>
    values.includes(value) || values.includes("*");
  return (identity().data?.rules ?? []).some(
    (rule) =>
      covers(rule.verbs, verb) && covers(rule.resources, resource) && covers(rule.namespaces ?? ["*"], namespace),
  );
}

/** The namespaces that the user's policies name. */
export const grantedNamespaces = () => (identity().data?.rules ?? []).flatMap((rule) => rule.namespaces ?? []);

/** One user's selection must not hide jobs from the next. */
const selection = () => `namespace of ${identity().data?.name}`;

/** The selected namespace, or "" for all. */
export function namespace() {
  const selected = sessionStorage.getItem(selection()) ?? "";
  return can("read", "job", selected) ? selected : (grantedNamespaces().find((name) => can("read", "job", name)) ?? "");
}

/** The namespace to suggest for a new object. @param {string} resource */
export const writableNamespace = (resource) =>
  namespace() || (["default", ...grantedNamespaces()].find((name) => can("write", resource, name)) ?? "default");

/** @param {string} name */
export const selectNamespace = (name) => sessionStorage.setItem(selection(), name);
