// One stack: its health and addresses, and tabs for the rest.

import { stackBackups } from "../actions/backups.js";
import { editSource } from "../actions/edit-source.js";
import { removeSource, sourceControls } from "../actions/source.js";
import { rollBack, stackActions } from "../actions/stack.js";
import { addressLinks, visibleServices } from "../components/addresses.js";
import { ago, badge, card, cli, heading, muted, select, tabs } from "../components/basics.js";
import { guardedButton } from "../components/dialog.js";
import { logCard } from "../components/logs.js";
import { differencesCard, filesCard, filesObstacle } from "../components/revisions.js";
import { commitView } from "../components/sources.js";
import { operationNotices, shown, stackHref } from "../components/stacks.js";
import { empty, loaded, notFound } from "../components/states.js";
import { survivalCards } from "../components/survival.js";
import { table } from "../components/table.js";
import { resourceCard } from "../components/usage.js";
import { getSource } from "../data/sources.js";
import { getStack, isOneOff, listRevisions, serviceName, stackOf } from "../data/stacks.js";
import { activeCount, isTemplate, status } from "../data/status.js";
import { objects } from "../data/store.js";
import { checkStack } from "../data/survival.js";
import { h } from "../lib/dom.js";
import { natural, word } from "../lib/format.js";
import { serviceTables } from "./services.js";
import { sourceDetails, sourcePage } from "./sources.js";
import { editView, hasDraft } from "./stack-edit.js";
import { summary } from "./stack-summary.js";
import { listVolumes, volumeTable } from "./volumes.js";

/** What every tab is given. `job` is the last part of the address. @typedef {{stack: Stack, jobs: Job[], source?: Source, job: string}} Subject */

/** Each job needs a stream of its own. */
const MAX_FOLLOWED_JOBS = 30;
const MAX_ADDRESSES = 3;

/** @param {Subject} subject */
function mergedLogs({ stack, jobs, job: chosen }) {
  const { namespace, name } = stack;
  const named = jobs.filter((job) => !isTemplate(job) && !isOneOff(job)).sort((a, b) => natural(a.name, b.name));
  if (!named.length) return loaded(objects("job"), () => empty("No service has output"));
  const selected = named.filter((job) => job.name === chosen);
  const followed = (selected.length ? selected : named).slice(0, MAX_FOLLOWED_JOBS);
  const all = named.length > MAX_FOLLOWED_JOBS ? `The first ${MAX_FOLLOWED_JOBS} services` : "All services";
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) =>
    (location.hash = stackHref(stack, "logs", target.value));
  const requestOf = (/** @type {Job} */ job) => ({
    namespace,
    job: job.name,
    includeEnded: selected.length > 0 && !activeCount(job),
  });
  return logCard(
    "Logs",
    followed.map((job) => ({ request: requestOf(job), service: serviceName(job) })),
    [
      cli("compose", "-p", name, "-n", namespace, "logs", "-f", ...selected.map(serviceName)),
      select("Service", { value: selected[0]?.name ?? "", onchange }, [
        ["", all],
        ...named.map((job) => /** @type {[string, string]} */ ([job.name, serviceName(job)])),
      ]),
    ],
  );
}

/** @param {Named} stack @param {(revisions: StackRevision[]) => Child} view */
const withRevisions = (stack, view) =>
  loaded(listRevisions(stack), (revisions) =>
    revisions.length ? view(revisions) : empty("No revisions", "Each deployment of a Compose project makes one."),
  );

/** @param {Subject} subject */
function history({ stack, jobs, source }) {
  const serviceOf = (/** @type {string} */ job) => stack.services?.find((one) => one.job === job)?.name ?? job;
  /** @type {Column<StackRevision>[]} */
  const columns = [
    ["Revision", ({ number }) => number],
    ["Change", ({ cause, restores }) => (restores ? `rollback to ${restores}` : word(cause, 3))],
    ["Commit", ({ commit }) => commitView(commit, source)],
    ["Services", ({ changedJobs }) => changedJobs?.map(serviceOf).join(", ")],
    ["Was healthy", ({ healthy }) => (healthy ? "yes" : "no")],
    ["By", ({ author }) => author],
    ["When", ({ createTime }) => ago(createTime)],
    ["In use", ({ current, number }) => (current ? badge(status("current", "idle")) : rollBack(stack, number))],
  ];
  return withRevisions(stack, (revisions) => [
    card("History", table("Revisions", revisions, columns, { key: ({ number }) => String(number) })),
    revisions.length > 1 && differencesCard(stack, revisions, jobs),
  ]);
}

/** @param {Subject} subject */
function addresses({ stack, jobs }) {
  const { services, routes } = serviceTables(stack.namespace, ({ name }) => jobs.some((job) => job.name === name));
  return [routes, services];
}

/** @type {Record<string, (subject: Subject) => Child>} */
const TABS = {
  Summary: ({ stack, jobs, source }) => summary(stack, jobs, source),
  Logs: mergedLogs,
  Files: ({ stack }) => withRevisions(stack, (revisions) => filesCard(stack, revisions)),
  History: history,
  Source: ({ source }) => source && sourceDetails(source, [sourceControls(source), removeSource(source)]),
  Addresses: addresses,
  Data: ({ stack }) => [
    volumeTable(listVolumes({ namespace: stack.namespace, stack: stack.name })),
    stackBackups(stack),
  ],
  Usage: ({ stack, jobs }) => resourceCard(stack.namespace, jobs),
  Survival: ({ stack }) =>
    survivalCards(
      checkStack(stack),
      ({ service }) => service,
      cli("compose", "-p", stack.name, "-n", stack.namespace, "check"),
    ),
};

/** @param {Stack} stack @param {Source} [source] */
function editButton(stack, source) {
  if (source) return editSource(source, "Edit");
  const open = () => (location.hash = stackHref(stack, "edit"));
  return guardedButton(hasDraft(stack) ? "Resume editing" : "Edit", filesObstacle(stack), open, { primary: true });
}

/** @param {string} namespace @param {string} name */
export function stackPage(namespace, name, tab = "", job = "") {
  const response = getStack({ namespace, name });
  const { data: source, error: noSource } = getSource({ namespace, name });
  if (response.error?.code === "not_found") return noSource ? notFound(`Stack ${name}`) : sourcePage(namespace, name);
  return loaded(response, ({ stack }) => {
    const jobs = (objects("job").data ?? []).filter((one) => one.namespace === namespace && stackOf(one) === name);
    const services = visibleServices(namespace).filter((service) => jobs.some((one) => one.name === service.name));
    const titles = Object.keys(TABS).filter((title) => title !== "Source" || source);
    const isEditing = tab === "edit";
    const current = isEditing ? "Files" : (titles.find((title) => title.toLowerCase() === tab) ?? "Summary");
    return [
      heading(name, {
        about: h(
          "span.wrap.addresses",
          {},
          muted(`Stack in namespace ${namespace}`),
          addressLinks(stack, services, MAX_ADDRESSES),
        ),
        status: shown(stack.health),
        tools: [stackActions(stack, jobs), !isEditing && editButton(stack, source)],
      }),
      tabs(
        "Stack",
        current,
        titles.map((title) => [title, stackHref(stack, title.toLowerCase())]),
      ),
      operationNotices(stack),
      h(
        "div.stack",
        { key: current },
        isEditing ? editView(stack, source) : TABS[current]({ stack, jobs, source, job }),
      ),
    ];
  });
}
