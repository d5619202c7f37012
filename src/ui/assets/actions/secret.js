// Creates a secret, or gives one a new value. The value lives only as long as the dialog.

import { VERBATIM, bind, field, muted } from "../components/basics.js";
import { action, refusal } from "../components/dialog.js";
import { write } from "../data/api.js";
import { writableNamespace } from "../data/session.js";
import { h } from "../lib/dom.js";
import { bytes, shortName, toBase64 } from "../lib/format.js";

/** The cluster's limit. Checking it here keeps a huge file out of the tab's memory. */
const MAX_VALUE_BYTES = 500 << 10;

/** The file chosen in a dialog. @type {WeakMap<object, File | undefined>} */
const files = new WeakMap();

/** @param {Record<string, string>} input */
const valueFields = (input) => [
  field(
    "Value",
    h("textarea", {
      ...VERBATIM,
      rows: 3,
      required: true,
      autofocus: true,
      disabled: Boolean(files.get(input)),
      ...bind(input, "value"),
    }),
  ),
  field("Or a file", h("input", { type: "file", onchange: (event) => files.set(input, event.target.files[0]) })),
  muted("It is stored as it is, with any final newline, and cannot be shown again."),
];

/** @param {Record<string, string>} input */
async function encodedValue(input) {
  const value = files.get(input) ?? new Blob([input.value]);
  if (value.size > MAX_VALUE_BYTES) throw refusal(`The value is larger than the limit of ${bytes(MAX_VALUE_BYTES)}.`);
  const content = await value
    .arrayBuffer()
    .catch(() => Promise.reject(refusal("The file cannot be read. Choose it again.")));
  return toBase64(new Uint8Array(content));
}

export function createSecret() {
  const suggested = writableNamespace("secret");
  /** @type {import("../components/dialog.js").Describe} */
  const describe = (input) => {
    const namespace = (input.namespace ??= suggested).trim();
    const name = input.name?.trim();
    return {
      title: "Create a secret",
      body: [
        h(
          "div.pair",
          {},
          field("Name", h("input", { ...VERBATIM, required: true, autofocus: true, ...bind(input, "name") })),
          field("Namespace", h("input", { ...VERBATIM, required: true, ...bind(input, "namespace") })),
        ),
        valueFields(input),
      ],
      commands: [["secret", "create", name || "NAME", "-n", namespace]],
      async perform() {
        const { secret } = await write("SecretService/CreateSecret", {
          namespace,
          name,
          value: await encodedValue(input),
        });
        return `Created secret ${shortName(secret)}.`;
      },
    };
  };
  return action("Create secret", ["write", "secret", suggested], describe, true);
}

/** @param {DataObject} secret */
export const setSecret = ({ namespace, name, labels }) =>
  action("Set value", ["write", "secret", namespace], (input) => ({
    title: `Set the value of ${shortName({ namespace, name })}`,
    body: [
      h(
        "p",
        {},
        "Adds a version, and updates the running services that follow this secret.",
        labels?.["quorate.stack"] &&
          ` Deploying stack ${labels["quorate.stack"]} again restores the value in its files.`,
      ),
      valueFields(input),
    ],
    commands: [["secret", "rotate", name, "-n", namespace]],
    async perform() {
      const request = { namespace, name, value: await encodedValue(input) };
      const { secret, unchanged, updatedJobs } = await write("SecretService/RotateSecret", request);
      const outcome = unchanged ? "already has this value" : `is now at version ${secret.version}`;
      const updates = updatedJobs ? ` Updating ${Object.keys(updatedJobs).sort().join(", ")}.` : "";
      return `Secret ${shortName(secret)} ${outcome}.${updates}`;
    },
  }));
