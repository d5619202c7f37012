// What a view shows instead of data.

import { h } from "../lib/dom.js";
import { cli } from "./basics.js";

/** @param {string} title @param {Child} [text] @param {Child} [next] */
export const empty = (title, text, next) => h("div.empty", {}, h("h3", {}, title), h("p.muted", {}, text), next);

/** @param {string} what */
export const notFound = (what) =>
  empty(
    `${what} was not found`,
    "It may have been deleted, or be in a namespace that you cannot read.",
    h("a.button", { href: "#/" }, "Go to the overview"),
  );

/** Shows the data, or that it is loading, denied or unavailable. @type {<T>(source: Loadable<T>, view: (data: T) => Child) => Child} */
export function loaded({ data, error }, view) {
  if (data !== undefined) return view(data);
  if (!error) return h("div.loading", { role: "status", "aria-label": "Loading" }, h("i"), h("i"), h("i"));
  if (error.code === "permission_denied") return empty("Access denied", error.message, cli("auth", "whoami"));
  return empty(error.transient ? "Waiting for the cluster" : "Not available", error.message);
}
