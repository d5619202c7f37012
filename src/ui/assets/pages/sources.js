// All sources, and one source. A source has a page of its own, because its stack may not exist yet.

import { addSource } from "../actions/add-source.js";
import { editSource } from "../actions/edit-source.js";
import { approve, control, removeSource, sourceControls } from "../actions/source.js";
import { ago, badge, card, cli, code, copyField, facts, heading, muted, notice } from "../components/basics.js";
import { commitId, commitView, dangerList, deployLog, sourceLink, sourceStatus } from "../components/sources.js";
import { stackPageLink } from "../components/stacks.js";
import { empty, loaded, notFound } from "../components/states.js";
import { listing } from "../components/table.js";
import { getSource, listSources, webhookUrl } from "../data/sources.js";
import { stackOf } from "../data/stacks.js";
import { severity } from "../data/status.js";
import { objects } from "../data/store.js";
import { h } from "../lib/dom.js";
import { exactDuration, firstLine, fullName, shortName } from "../lib/format.js";

export const sourcesPage = () => [
  heading("Git sources", {
    about: "Git repositories that stacks follow. A push deploys the stack of the same name.",
    tools: [cli("source", "ls"), addSource()],
  }),
  listing("Sources", listSources(), {
    key: fullName,
    search: (source) => [source.settings.url, sourceStatus(source).word, source.deployedCommit],
    none: empty("No sources yet", "Add a repository that has a Compose file.", cli("source", "add", "NAME", "URL")),
    columns: [
      ["Source", sourceLink, shortName],
      ["Status", (source) => badge(sourceStatus(source)), (source) => severity(sourceStatus(source))],
      ["Repository", ({ settings }) => settings.url && h("span.clip.wide", { title: settings.url }, settings.url)],
      ["Ref", ({ settings }) => settings.gitRef],
      ["Deployed", ({ deployedCommit }) => commitId(deployedCommit)],
      ["Last run", ({ runs }) => ago(runs?.[0].startTime)],
      ["Detail", (source) => approve(source) ?? firstLine(source.message)],
    ],
  }),
];

/** The headline and the remedy for each state that needs a user. @type {Record<string, [string, (source: Source) => Child]>} */
const TROUBLES = {
  SOURCE_STATE_AWAITING_APPROVAL: ["A commit waits for approval", approve],
  SOURCE_STATE_FAILED: ["The newest commit has failed", (source) => control(source, "Sync")],
  SOURCE_STATE_DRIFTED: ["The stack differs from its commit", (source) => control(source, "Sync")],
  SOURCE_STATE_UNAVAILABLE: ["The repository cannot be read", (source) => editSource(source, "Edit source", false)],
  SOURCE_STATE_PAUSED: ["The source is paused", (source) => control(source, "Resume")],
};

/** What the cluster says about a source, and what to do. @param {Source} source @param {Child} [more] A further button. */
export function sourceNotice(source, more) {
  const { message, drift, approval, runs } = source;
  const [headline, remedy] = TROUBLES[source.state] ?? [];
  if (!message && !drift && !headline) return undefined;
  const isAboutNewest = approval || source.state === "SOURCE_STATE_FAILED";
  // An error quotes its line, and points into it.
  const explanation = message && h(message.includes("\n") ? "pre" : "p", {}, message);
  return notice(
    sourceStatus(source).tone,
    headline && h("div.wrap", {}, h("strong", {}, headline), isAboutNewest && commitView(runs?.[0].commit, source)),
    approval ? dangerList(approval) : explanation,
    drift &&
      h(
        "ul.bullets",
        { "aria-label": "Drift" },
        drift.map((change) => h("li", {}, change)),
      ),
    h("div.wrap", {}, remedy?.(source), more),
  );
}

/** @param {Source} source */
function keysCard(source) {
  const { webhookTime, refusedWebhookTime, givenAgeRecipients } = source;
  const isRefusing = refusedWebhookTime && Date.parse(refusedWebhookTime) > Date.parse(webhookTime ?? "1970");
  return card(
    "Encryption and webhook",
    h(
      "div.stack.padded",
      {},
      copyField("Age recipient", source.ageRecipient),
      copyField("Webhook URL", webhookUrl(source)),
      facts({
        "Last webhook": ago(webhookTime) ?? muted("never"),
        "Last refused webhook": ago(refusedWebhookTime),
        "Given age keys": givenAgeRecipients && h("span.breakable", {}, code(givenAgeRecipients.join(", "))),
      }),
      isRefusing &&
        notice("warn", "The last webhook had a wrong signature. Edit the source to make a new secret for the forge."),
    ),
  );
}

/** @param {Source} source @param {Child} [tools] @param {Child} [stack] A link to it. */
export function sourceDetails(source, tools, stack) {
  const { namespace, settings, options: { sharesWith, envFiles } = {} } = source;
  const values = facts({
    Stack: stack,
    Status: tools && badge(sourceStatus(source)),
    Repository: settings.url && h("span.breakable", {}, settings.url),
    "Shared with": sharesWith && sourceLink({ namespace, name: sharesWith }),
    Ref: settings.gitRef ?? muted("the default branch"),
    Directory: settings.path,
    "Deployed commit": commitView(source.deployedCommit, source),
    "Compose files": settings.files?.join(", "),
    "Env files": envFiles?.join(", "),
    Variables: source.variableNames?.join(", "),
    Profiles: settings.profiles?.join(", "),
    "Poll interval": exactDuration(settings.interval),
    "Deploy timeout": exactDuration(settings.timeout),
    Login: !sharesWith && (source.credentialKind ?? "none"),
    Policies: settings.policies?.join(", "),
    Builds: settings.allowBuild ? "allowed" : "not allowed",
    "Set by": source.author,
  });
  return [
    sourceNotice(source),
    card("Settings", h("div.padded", {}, values), tools),
    deployLog(source),
    keysCard(source),
  ];
}

/** @param {string} namespace @param {string} name */
export function sourcePage(namespace, name) {
  const response = getSource({ namespace, name });
  if (response.error?.code === "not_found") return notFound(`Source ${name}`);
  return loaded(response, (source) => {
    const hasStack = objects("job").data?.some((job) => job.namespace === namespace && stackOf(job) === name);
    return [
      heading(name, {
        about: `Source in namespace ${namespace}`,
        status: sourceStatus(source),
        tools: [sourceControls(source), removeSource(source), editSource(source, "Edit")],
      }),
      sourceDetails(source, undefined, hasStack && stackPageLink(source)),
    ];
  });
}
