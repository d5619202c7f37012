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
import { stackPage, stacksPage } from "./pages/stacks.js";
import { submitPage } from "./pages/submit.js";
import { survivalPage } from "./pages/survival.js";
import { taskPage, tasksPage } from "./pages/tasks.js";
import { topologyPage } from "./pages/topology.js";
import { volumePage, volumesPage } from "./pages/volumes.js";

/** The navigation. `g` followed by `key` opens a section. @type {{path: string, title: string, key: string, list: () => Child, item?: (...parts: string[]) => Child}[]} */
export const SECTIONS = [
  { path: "", title: "Overview", key: "o", list: overviewPage },
  { path: "topology", title: "Topology", key: "p", list: topologyPage },
  { path: "survival", title: "Survival", key: "u", list: survivalPage },
  { path: "stacks", title: "Stacks", key: "s", list: stacksPage, item: stackPage },
  { path: "sources", title: "Sources", key: "i", list: sourcesPage, item: sourcePage },
  { path: "jobs", title: "Jobs", key: "j", list: jobsPage, item: jobPage },
  { path: "tasks", title: "Tasks", key: "t", list: tasksPage, item: taskPage },
  { path: "nodes", title: "Nodes", key: "n", list: nodesPage, item: nodePage },
  { path: "services", title: "Services", key: "r", list: servicesPage },
  { path: "volumes", title: "Volumes", key: "v", list: volumesPage, item: volumePage },
  { path: "secrets", title: "Secrets", key: "c", list: secretsPage },
  { path: "quotas", title: "Quotas", key: "q", list: quotasPage, item: quotaPage },
  { path: "incidents", title: "Incidents", key: "e", list: incidentsPage },
  { path: "audit", title: "Audit", key: "a", list: auditPage },
];

/** The section, then a node's name, or a namespace, a name and a tab. None of these needs decoding. */
export const currentPath = () => location.hash.replace(/^#\/?|\/$/g, "").split("/");

export function currentPage() {
  const [path, ...rest] = currentPath();
  if (path === "submit") return submitPage();
  const section = SECTIONS.find((one) => one.path === path);
  const page = rest.length ? section?.item : section?.list;
  return page && rest.length >= page.length ? page(...rest) : notFound("This page");
}
