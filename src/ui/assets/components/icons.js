import { h } from "../lib/dom.js";

/** Outlines on a 16-unit grid. @type {Record<string, string>} */
const PATHS = {
  Overview: "M1 8h3l2.5-5.5 3 11L12 8h3",
  Stacks: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  Machines: "M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h1M4.5 11.5h1",
  Data: "M2.5 4c0-3 11-3 11 0s-11 3-11 0v8c0 3 11 3 11 0V4",
  Secrets: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2M8 10v1",
  Activity: "M3 1.5h10v13H3zM5.5 5h5M5.5 8h5M5.5 11h3",
};

/** @param {string} name */
export const icon = (name) =>
  h("svg.icon", { viewBox: "0 0 16 16", "aria-hidden": "true" }, h("path", { d: PATHS[name] }));
