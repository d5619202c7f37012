// Adds a source, and shows its keys.

import { checkbox, copyField, href, muted, notice } from "../components/basics.js";
import { action } from "../components/dialog.js";
import { sourceCommand, webhookFields } from "../components/sources.js";
import { write } from "../data/api.js";
import { writableNamespace } from "../data/session.js";
import { isPaused } from "../data/sources.js";
import { stacksIn } from "../data/stacks.js";
import { h } from "../lib/dom.js";
import { shortName } from "../lib/format.js";
import { entry, flagsOf, requestParts, sourceFields, variablesOf } from "./source-form.js";

/** @param {Named} named */
const takeoverNotice = ({ namespace, name }) =>
  stacksIn(namespace).some((stack) => stack.name === name) &&
  notice(
    "warn",
    h("strong", {}, `Stack ${name} exists`),
    "The source takes it over: the repository's files and the variables below replace those that it runs with.",
    " A change that would lose a value, a file or data waits for approval.",
  );

/** @param {Responses["SourceService/CreateSource"]} response */
const keys = ({ source, webhookSecret }) => [
  copyField("Age recipient", source.ageRecipient),
  muted("Encrypt SOPS files for this public key.", isPaused(source) && " Then resume the source."),
  source.options?.sharesWith
    ? muted(`The webhook of source ${source.options.sharesWith} prompts this one too.`)
    : webhookFields(source, webhookSecret),
];

export function addSource(isPrimary = true) {
  const suggested = writableNamespace("source");
  /** @type {import("../components/dialog.js").Describe} */
  const describe = (input) => {
    input.login ??= "none";
    const namespace = (input.namespace ??= suggested).trim();
    const name = input.name?.trim() ?? "";
    const parts = requestParts(input);
    const url = input.sharesWith ? [] : [parts.settings.url || "URL"];
    const switches = [input.allowBuild && "--allow-build", input.paused && "--paused"].filter(Boolean);
    return {
      title: "Add a source",
      body: [
        h(
          "div.pair",
          {},
          entry(input, "Stack name", "name", { required: true, autofocus: true }),
          entry(input, "Namespace", "namespace", { required: true }),
        ),
        takeoverNotice({ namespace, name }),
        sourceFields(input),
        checkbox(input, "paused", "Start paused, to encrypt files for its key first"),
      ],
      commands: [sourceCommand("add", { namespace, name: name || "NAME" }, ...url, ...flagsOf(input), ...switches)],
      async perform() {
        const response = await write("SourceService/CreateSource", {
          ...parts,
          namespace,
          name,
          credentials: input.login === "none" ? undefined : parts.credentials,
          variables: variablesOf(input),
          paused: Boolean(input.paused),
        });
        location.hash = href("sources", response.source.namespace, response.source.name);
        return () => ({ title: `Added source ${shortName(response.source)}`, body: keys(response) });
      },
    };
  };
  return action("Add source", ["write", "source", suggested], describe, isPrimary);
}
