import { h } from "../lib/dom.js";

/** Outlines on a 16-unit grid. @type {Record<string, string>} */
const PATHS = {
  Overview: "M1 8h3l2.5-5.5 3 11L12 8h3",
  Topology: "M6 1.5h4v4H6zM1.5 10.5h4v4h-4zM10.5 10.5h4v4h-4zM8 5.5V8M3.5 10.5V8h9v2.5",
  Survival: "M8 1.5l5.5 2v4c0 3.5-2.5 6-5.5 7-3-1-5.5-3.5-5.5-7v-4zM5.5 8l2 2 3-4",
  Stacks: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  Sources: "M4 1.5v9a2 2 0 1 0 0 4 2 2 0 0 0 0-4M12 6a2 2 0 1 0 0-4 2 2 0 0 0 0 4c0 4-3 6.5-6 6.5",
  Jobs: "M8 1.5l6 3v7l-6 3-6-3v-7zM2 4.5l6 3 6-3M8 7.5v7",
  Tasks: "M2 2h4.5v4.5H2zM9.5 2H14v4.5H9.5zM2 9.5h4.5V14H2zM9.5 9.5H14V14H9.5z",
  Nodes: "M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h1M4.5 11.5h1",
  Services: "M1.5 8H6l3-4h5M6 8l3 4h5M12 2l2 2-2 2M12 10l2 2-2 2",
  Volumes: "M2.5 4c0-3 11-3 11 0s-11 3-11 0v8c0 3 11 3 11 0V4",
  Secrets: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2M8 10v1",
  Quotas: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2v6h6",
  Incidents: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11v1",
  Audit: "M3 1.5h10v13H3zM5.5 5h5M5.5 8h5M5.5 11h3",
};

/** @param {string} name */
export const icon = (name) =>
  h("svg.icon", { viewBox: "0 0 16 16", "aria-hidden": "true" }, h("path", { d: PATHS[name] }));
