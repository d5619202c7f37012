// The pages and their addresses.

import { notFound } from "./components/states.js";
import { auditPage } from "./pages/audit.js";
import { incidentsPage } from "./pages/incidents.js";
import { jobPage } from "./pages/job.js";
import { jobsPage } from "./pages/jobs.js";
import { nodePage, nodesPage } from "./pages/nodes.js";
import { overviewPage } from "./pages/overview.js";
import { quotaPage, quotasPage } from "./pages/quotas.js";
import { secretsPage } from "./pages/secrets.js";
import { servicesPage } from "./pages/services.js";
import { sourcePage, sourcesPage } from "./pages/sources.js";
import { stackPage } from "./pages/stack.js";
import { stacksPage } from "./pages/stacks.js";
import { submitPage } from "./pages/submit.js";
import { survivalPage } from "./pages/survival.js";
import { taskPage, tasksPage } from "./pages/tasks.js";
import { topologyPage } from "./pages/topology.js";
import { volumePage, volumesPage } from "./pages/volumes.js";

/** `g` followed by `key` opens it. @typedef {{path: string, title: string, key: string, list: () => Child, item?: (...parts: string[]) => Child}} Section */

/** The entries of the navigation. Each opens its first section, and has tabs for the others. @type {Record<string, Section[]>} */
export const NAVIGATION = {
  Overview: [{ path: "", title: "Overview", key: "o", list: overviewPage }],
  Stacks: [
    { path: "stacks", title: "Stacks", key: "s", list: stacksPage, item: stackPage },
    { path: "sources", title: "Git sources", key: "i", list: sourcesPage, item: sourcePage },
    { path: "services", title: "Addresses", key: "r", list: servicesPage },
    { path: "jobs", title: "Jobs", key: "j", list: jobsPage, item: jobPage },
    { path: "tasks", title: "Tasks", key: "t", list: tasksPage, item: taskPage },
  ],
  Machines: [
    { path: "nodes", title: "Nodes", key: "n", list: nodesPage, item: nodePage },
    { path: "topology", title: "Topology", key: "p", list: topologyPage },
    { path: "survival", title: "Survival", key: "u", list: survivalPage },
    { path: "quotas", title: "Quotas", key: "q", list: quotasPage, item: quotaPage },
  ],
  Data: [{ path: "volumes", title: "Volumes", key: "v", list: volumesPage, item: volumePage }],
  Secrets: [{ path: "secrets", title: "Secrets", key: "c", list: secretsPage }],
  Activity: [
    { path: "incidents", title: "Incidents", key: "e", list: incidentsPage },
    { path: "audit", title: "Audit", key: "a", list: auditPage },
  ],
};

export const SECTIONS = Object.values(NAVIGATION).flat();

/** The section, then a node's name, or a namespace, a name, a tab and a job. None of these needs decoding. */
export const currentPath = () => location.hash.replace(/^#\/?|\/$/g, "").split("/");

/** The title of the navigation's entry that the page belongs to. */
export function currentEntry() {
  const [path] = currentPath();
  if (path === "submit") return "Stacks";
  return Object.keys(NAVIGATION).find((title) => NAVIGATION[title].some((section) => section.path === path)) ?? "";
}

export function currentPage() {
  const [path, ...rest] = currentPath();
  if (path === "submit") return submitPage();
  const section = SECTIONS.find((one) => one.path === path);
  const page = rest.length ? section?.item : section?.list;
  return page && rest.length >= page.length ? page(...rest) : notFound("This page");
}
