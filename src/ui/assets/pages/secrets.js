// The names of secrets and configs. The UI never requests a value.

import { createSecret, setSecret } from "../actions/secret.js";
import { ago, cli, heading, jobLinks, muted } from "../components/basics.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { list } from "../data/api.js";
import { namespace } from "../data/session.js";
import { h } from "../lib/dom.js";
import { fullName, shortName } from "../lib/format.js";

/** @param {DataObject} object */
function users({ namespace, versions = [] }) {
  const jobs = versions.flatMap((version) => version.jobs ?? []);
  return jobs.length ? jobLinks(namespace, jobs) : muted("no job");
}

/** @param {string} title @param {string} noun @param {Loadable<DataObject[]>} source @param {(object: DataObject) => Child} [change] */
const objectTable = (title, noun, source, change) =>
  listing(title, source, {
    key: fullName,
    none: empty(
      `No ${noun}s`,
      `Create one ${change ? "here or " : ""}from the command line.`,
      cli(noun, "create", "--help"),
    ),
    columns: [
      ["Name", (object) => h("span.name", {}, shortName(object)), shortName],
      ["Version", (object) => object.version],
      ["Used by", users],
      ["Created", (object) => ago(object.createTime), (object) => Date.parse(object.createTime)],
      ["Action", (object) => change?.(object)],
    ],
  });

export const secretsPage = () => [
  heading("Secrets and configs", {
    about: "Only names are shown. No API returns a secret's value.",
    tools: [cli("secret", "ls"), createSecret()],
  }),
  objectTable(
    "Secrets",
    "secret",
    list("SecretService/ListSecrets", { namespace: namespace() }, (page) => page.secrets),
    setSecret,
  ),
  objectTable(
    "Configs",
    "config",
    list("ConfigService/ListConfigs", { namespace: namespace() }, (page) => page.configs),
  ),
];
