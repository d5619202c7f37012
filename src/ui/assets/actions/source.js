// Changes to a source that exists.

import { bind, facts, field, href, muted, notice } from "../components/basics.js";
import { action } from "../components/dialog.js";
import { commitView, dangerList, sourceCommand } from "../components/sources.js";
import { write } from "../data/api.js";
import { isPaused } from "../data/sources.js";
import { h } from "../lib/dom.js";
import { shortName } from "../lib/format.js";

const EFFECTS = {
  Sync: "Deploys the newest commit, even if it was deployed or has failed before. That undoes changes made by hand.",
  Pause: "Stops following the repository, and cancels the run in progress. The stack keeps running.",
  Resume:
    "Follows the repository again, and deploys its newest commit now. That undoes a rollback and changes made by hand.",
};

/** @param {Source} source @param {keyof typeof EFFECTS} verb */
export const control = (source, verb) =>
  action(`${verb} source`, ["write", "source", source.namespace], () => ({
    title: `${verb} source ${shortName(source)}`,
    body: h("p", {}, EFFECTS[verb]),
    command: sourceCommand(verb.toLowerCase(), source),
    method: `SourceService/${verb}Source`,
    request: { namespace: source.namespace, name: source.name },
  }));

/** @param {Source} source */
export const sourceControls = (source) =>
  isPaused(source) ? control(source, "Resume") : [control(source, "Sync"), control(source, "Pause")];

/** It approves the run that the user has seen, so the cluster refuses it after a newer commit. @param {Source} source */
export function approve(source) {
  const { namespace, name, approval, runs: [run] = [] } = source;
  if (!approval || !run) return undefined;
  const describe = () => ({
    title: `Approve a commit of ${shortName(source)}`,
    body: [
      h("p", {}, muted("Commit "), commitView(run.commit, source)),
      notice("warn", h("strong", {}, "It makes changes that can lose data"), dangerList(approval)),
      facts({
        Creates: approval.created?.join(", "),
        Updates: approval.updated?.join(", "),
        Removes: approval.removed?.join(", "),
      }),
      muted("To decline it, push a commit without these changes."),
    ],
    confirm: "Approve and deploy",
    command: sourceCommand("approve", source),
    method: /** @type {const} */ ("SourceService/ApproveSource"),
    request: { namespace, name, run: run.number },
  });
  return action("Approve", ["write", "source", namespace], describe, true);
}

/** @param {Named} source */
export const removeSource = ({ namespace, name }) =>
  action("Remove source", ["delete", "source", namespace], (input) => ({
    title: `Remove source ${shortName({ namespace, name })}`,
    body: [
      h("p", {}, "Deletes the source with its credentials and deploy log. The stack and its data stay."),
      notice("warn", "Its age key is deleted too. A file that is encrypted only for that key can never be read again."),
      field(
        `Type ${name} to confirm`,
        h("input", { required: true, autofocus: true, pattern: name, ...bind(input, "name") }),
      ),
    ],
    commands: [sourceCommand("rm", { namespace, name })],
    async perform() {
      await write("SourceService/DeleteSource", { namespace, name });
      if (location.hash === href("sources", namespace, name)) location.hash = href("sources");
    },
    danger: true,
  }));
