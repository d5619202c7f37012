// Edits a source. It never overwrites an edit that the user has not seen.

import { muted, notice } from "../components/basics.js";
import { action, refusal } from "../components/dialog.js";
import { changedEntries, diff } from "../components/diff.js";
import { sourceCommand, webhookFields } from "../components/sources.js";
import { write } from "../data/api.js";
import { getSource } from "../data/sources.js";
import { ApiError } from "../data/transport.js";
import { h } from "../lib/dom.js";
import { shortName } from "../lib/format.js";
import { LABELS, flagsOf, inputOf, requestParts, sourceFields, variablesOf } from "./source-form.js";

const CONFLICT = "Someone else has changed the source, so this attempt was not saved.";

/** The fields as they are before the user touches them. @param {Source} source @returns {Record<string, string>} */
const untouched = (source) => ({ ...inputOf(source), login: source.credentialKind ? "keep" : "none" });

/** What can be shown of a source's settings, by label. @param {Source} source */
function visibleSettings(source) {
  const input = untouched(source);
  return new Map([
    ...Object.entries(LABELS).map(([name, label]) => /** @type {[string, string]} */ ([label, input[name]])),
    ["Login", source.credentialKind ?? ""],
    ["Variables", source.variableNames?.join(", ") ?? ""],
    ["Age key", source.givenAgeRecipients?.join(", ") ?? ""],
  ]);
}

/** @param {Source} base @param {Source} newest @param {() => void} onclick */
function conflictNotice(base, newest, onclick) {
  const changes = changedEntries(visibleSettings(base), visibleSettings(newest));
  return notice(
    "warn",
    h("strong", {}, `${newest.author} has changed this source meanwhile`),
    changes.length ? diff(changes) : "The change is to a login, a key or the value of a variable, which are not shown.",
    muted("If you continue, the fields that you have changed keep your text, and the others get theirs."),
    h("button.button", { type: "button", onclick }, "Continue from these settings"),
  );
}

/** @param {Source} source @param {Record<string, string>} input */
const unsetVariables = ({ variableNames = [] }, input) => variableNames.filter((name) => input[`unset ${name}`]);

/** The command for what has changed. There is none if a field was emptied, which no flag says. @param {Source} base @param {Record<string, string>} input */
function commands(base, input) {
  const before = untouched(base);
  const changed = Object.entries(input).filter(([name, value]) => value !== (before[name] ?? ""));
  const isEmptied = changed.some(([name, value]) => !value && name !== "allowBuild");
  const isChanged = (/** @type {string} */ name) => input[name] !== before[name];
  const flags = [
    isChanged("url") && !input.sharesWith && ["--url", input.url.trim()],
    flagsOf({ ...Object.fromEntries(changed), url: input.url }),
    unsetVariables(base, input).flatMap((name) => ["--unset-var", name]),
    isChanged("allowBuild") && `--allow-build=${Boolean(input.allowBuild)}`,
    isChanged("login") && input.login === "none" && "--no-credentials",
    input.deleteAgeKey && !input.ageKey && "--no-age-key",
    input.rotate && "--rotate-webhook-secret",
  ].flatMap((words) => words || []);
  return flags.length && !isEmptied ? [sourceCommand("update", base, ...flags)] : [];
}

/** @param {Source} base @param {Record<string, string>} input */
async function save(base, input) {
  const { namespace, name, etag } = base;
  const parts = requestParts(input);
  const isShared = Boolean(input.sharesWith);
  const request = {
    ...parts,
    namespace,
    name,
    etag,
    setVariables: variablesOf(input),
    unsetVariables: unsetVariables(base, input),
    ageKey: parts.ageKey ?? (input.deleteAgeKey && !isShared ? "" : undefined),
    rotateWebhookSecret: Boolean(input.rotate) && !isShared,
  };
  const { source, webhookSecret } = await write("SourceService/UpdateSource", request).catch((error) => {
    throw ApiError.from(error).reason === "ETAG_MISMATCH" ? refusal(CONFLICT) : error;
  });
  const title = `Saved source ${shortName(source)}`;
  const hasNewSecret = request.rotateWebhookSecret || webhookSecret;
  return hasNewSecret ? () => ({ title, body: webhookFields(source, webhookSecret) }) : `${title}.`;
}

/** @param {Source} source @param {string} label */
export function editSource(source, label, isPrimary = true) {
  const { namespace, name } = source;
  let base = source;
  let isSaving = false;
  /** @type {import("../components/dialog.js").Describe} */
  const describe = (input) => {
    if (!input.name) Object.assign(input, untouched(base), { namespace, name });
    const newest = getSource(source).data ?? base;
    const adopt = () => {
      const before = untouched(base);
      for (const [key, value] of Object.entries(untouched(newest))) if (input[key] === before[key]) input[key] = value;
      base = newest;
    };
    return {
      title: `Edit source ${shortName(source)}`,
      body: [
        muted("The stack's files are in the repository: push a commit to change them."),
        sourceFields(input, base),
        // During the save, the newer settings may be its own.
        newest.etag !== base.etag && !isSaving && conflictNotice(base, newest, adopt),
      ],
      confirm: "Save",
      commands: commands(base, input),
      perform() {
        isSaving = true;
        return save(base, input).finally(() => (isSaving = false));
      },
    };
  };
  return action(label, ["write", "source", namespace], describe, isPrimary);
}
