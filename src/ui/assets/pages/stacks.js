// All stacks: the jobs that share a `stack` name, as those of a Compose project do.

import { addSource } from "../actions/add-source.js";
import { approve } from "../actions/source.js";
import { addressLinks, visibleServices } from "../components/addresses.js";
import { badge, cli, heading, muted } from "../components/basics.js";
import { submitLink } from "../components/jobs.js";
import { commitId, repositoryName, sourceStatus } from "../components/sources.js";
import { shown, stackPageLink, worstCondition } from "../components/stacks.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { namespace } from "../data/session.js";
import { listSources } from "../data/sources.js";
import { listStacks, stackOf } from "../data/stacks.js";
import { severity, status } from "../data/status.js";
import { objects } from "../data/store.js";
import { groupBy } from "../lib/collections.js";
import { h } from "../lib/dom.js";
import { firstLine, fullName, natural, shortName } from "../lib/format.js";

/** A source whose first commit is not deployed has no stack yet. @typedef {Named & {stack?: Stack, source?: Source}} Row */

/** @returns {Loadable<Row[]>} */
function rows() {
  const { data: stacks, error } = listStacks();
  const sources = listSources().data ?? [];
  if (!stacks) return { error };
  /** @type {Map<string, Row>} */
  const byName = new Map(stacks.map((stack) => [fullName(stack), { ...stack, stack }]));
  for (const source of sources) byName.set(fullName(source), { ...source, ...byName.get(fullName(source)), source });
  return { data: [...byName.values()].sort((a, b) => natural(fullName(a), fullName(b))), error };
}

/** @param {Row} row */
const health = ({ stack }) => (stack ? shown(stack.health) : status("not deployed", "idle"));

/** @param {Row} row */
const statusCell = (row) => [
  badge(health(row)),
  h(
    "small.muted",
    {},
    Object.entries(row.stack?.serviceCounts ?? {})
      .map(([state, count]) => `${count} ${state}`)
      .join(", "),
  ),
];

/** @param {Row} row */
const origin = ({ stack, source }) =>
  source
    ? [
        h("span.clip", { title: source.settings.url }, repositoryName(source)),
        h("small.muted", {}, commitId(source.deployedCommit)),
      ]
    : stack?.revision && h("span.nowrap.muted", {}, `revision ${stack.revision}`);

/** What has become of the newest commit, unless it simply runs. @param {Source} source */
function commitNote(source) {
  const { word, tone } = sourceStatus(source);
  if (tone === "good") return undefined;
  const isAboutCommit = ["failed", "awaiting approval", "deploying"].includes(word);
  return h(
    "div.wrap",
    {},
    badge(status(`${isAboutCommit ? "commit" : "source"} ${word}`, tone)),
    source.approval ? approve(source) : muted(firstLine(source.message)),
  );
}

/** @param {Row} row */
function notes({ stack, source }) {
  const all = [source && commitNote(source), stack && worstCondition(stack)].filter(Boolean);
  return all.length
    ? h(
        "div.field",
        {},
        all.map((note) => h("div", {}, note)),
      )
    : undefined;
}

export function stacksPage() {
  const stackNames = new Map(objects("job").data?.map((job) => [fullName(job), stackOf(job)]));
  const services = groupBy(visibleServices(namespace()), (one) => `${one.namespace}/${stackNames.get(fullName(one))}`);
  return [
    heading("Stacks", {
      about: "A stack is a Compose project, or other jobs that are deployed together.",
      tools: [addSource(false), submitLink()],
    }),
    listing("Stacks", rows(), {
      key: fullName,
      search: (row) => [health(row).word, row.source && [sourceStatus(row.source).word, row.source.settings.url]],
      none: empty("No stacks yet", "Add a Git source, submit a Compose file, or run this:", cli("compose", "up")),
      columns: [
        ["Stack", stackPageLink, shortName],
        ["Status", statusCell, (row) => severity(health(row))],
        ["Address", (row) => addressLinks(row, services.get(fullName(row)) ?? [], 1)],
        ["Deployed from", origin],
        ["Note", notes],
      ],
    }),
  ];
}
