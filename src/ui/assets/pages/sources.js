// All sources, and one source. A source has a page of its own, because its stack may not exist yet.

import { addSource } from "../actions/add-source.js";
import { removeSource, sourceControls } from "../actions/source.js";
import { ago, badge, card, cli, copyField, facts, heading, muted } from "../components/basics.js";
import {
  commitId,
  commitView,
  deployLog,
  sourceCommand,
  sourceLink,
  sourceNotice,
  sourceStatus,
} from "../components/sources.js";
import { stackPageLink } from "../components/stacks.js";
import { empty, loaded, notFound } from "../components/states.js";
import { listing } from "../components/table.js";
import { getSource, listSources, supportsSources, webhookUrl } from "../data/sources.js";
import { severity } from "../data/status.js";
import { objects } from "../data/store.js";
import { h } from "../lib/dom.js";
import { firstLine, fullName, shortName } from "../lib/format.js";

export const sourcesPage = () => [
  heading("Sources", {
    about: "Git repositories that stacks follow. A push deploys the stack of the same name.",
    tools: supportsSources() && [cli("source", "ls"), addSource()],
  }),
  listing("Sources", listSources(), {
    key: fullName,
    search: (source) => [source.settings.url, sourceStatus(source).word, source.deployedCommit],
    none: empty("No sources yet", "Add a repository that has a Compose file.", cli("source", "add", "NAME", "URL")),
    columns: [
      ["Source", sourceLink, shortName],
      ["Status", (source) => badge(sourceStatus(source)), (source) => severity(sourceStatus(source))],
      ["Repository", ({ settings }) => settings.url],
      ["Ref", ({ settings }) => settings.gitRef],
      ["Deployed", ({ deployedCommit }) => commitId(deployedCommit)],
      ["Last run", ({ runs }) => ago(runs?.[0].startTime)],
      ["Detail", ({ message }) => firstLine(message)],
    ],
  }),
];

/** @param {Source} source */
const origin = (source) => ({
  Repository: source.settings.url,
  Ref: source.settings.gitRef ?? muted("the default branch"),
  Directory: source.settings.path,
  "Deployed commit": commitView(source.deployedCommit, source),
});

/** For the page of its stack. @param {Source} source */
export const sourceCard = (source) =>
  card(
    "Source",
    h(
      "div.stack.padded",
      {},
      facts({ Name: sourceLink(source), Status: badge(sourceStatus(source)), ...origin(source) }),
      sourceNotice(source),
    ),
    sourceControls(source),
  );

/** @param {Source} source */
const keysCard = (source) =>
  card(
    "Encryption and webhook",
    h(
      "div.stack.padded",
      {},
      copyField("Age recipient", source.ageRecipient),
      copyField("Webhook URL", webhookUrl(source)),
      h(
        "div.field",
        {},
        muted("The webhook secret is shown only once. To make a new one:"),
        cli(...sourceCommand("update", source, "--rotate-webhook-secret")),
      ),
    ),
  );

/** @param {string} namespace @param {string} name */
export function sourcePage(namespace, name) {
  const response = getSource({ namespace, name });
  if (response.error?.code === "not_found") return notFound(`Source ${name}`);
  return loaded(response, (source) => {
    const { settings } = source;
    const hasStack = objects("job").data?.some(
      (job) => job.namespace === namespace && job.spec.jobOptions?.stack === name,
    );
    return [
      heading(name, {
        about: `Source in namespace ${namespace}`,
        status: sourceStatus(source),
        tools: [sourceControls(source), removeSource(source)],
      }),
      sourceNotice(source),
      facts({
        Stack: hasStack && stackPageLink(source),
        ...origin(source),
        "Compose files": settings.files?.join(", "),
        Profiles: settings.profiles?.join(", "),
        "Poll interval": settings.interval,
        "Deploy timeout": settings.timeout,
        Login: source.credentialKind ?? "none",
        Policies: settings.policies?.join(", "),
        Builds: settings.allowBuild ? "allowed" : "not allowed",
        "Set by": source.author,
      }),
      deployLog(source),
      keysCard(source),
    ];
  });
}
