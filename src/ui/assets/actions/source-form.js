// The fields with which a source is added or edited, and the parts of the request that they make.

import { VERBATIM, bind, checkbox, disclosure, field, muted, select } from "../components/basics.js";
import { missingPermission, refusal } from "../components/dialog.js";
import { sourcesIn } from "../data/sources.js";
import { h } from "../lib/dom.js";
import { items } from "../lib/format.js";
import { parseVariables } from "../lib/variables.js";

/** The label of each field that shows a setting. */
export const LABELS = {
  sharesWith: "Repository",
  url: "Repository URL",
  ref: "Branch, tag or commit",
  path: "Directory",
  files: "Compose files",
  envFiles: "Env files",
  profiles: "Profiles",
  policies: "Policies",
  interval: "Poll interval in seconds",
  timeout: "Deploy timeout in seconds",
  allowBuild: "Allow builds, which run the repository's code on a node",
  hostKeys: "The server's host keys, one per line",
  caPem: "CA certificates of the server, as PEM",
};

const seconds = (text = "") => (text ? `${Number(text)}s` : undefined);

/** @param {Source} source @returns {Record<keyof typeof LABELS, string>} */
export const inputOf = ({ settings, options }) => ({
  sharesWith: options?.sharesWith ?? "",
  url: settings.url ?? "",
  ref: settings.gitRef ?? "",
  path: settings.path ?? "",
  files: settings.files?.join(", ") ?? "",
  envFiles: options?.envFiles?.join(", ") ?? "",
  profiles: settings.profiles?.join(", ") ?? "",
  policies: settings.policies?.join(", ") ?? "",
  interval: String(parseFloat(settings.interval)),
  timeout: String(parseFloat(settings.timeout)),
  allowBuild: settings.allowBuild ? "on" : "",
  hostKeys: settings.hostKeys?.join("\n") ?? "",
  caPem: settings.caPem ?? "",
});

/** Whether the server is verified by its host keys, and not by a certificate. @param {Record<string, string>} input */
const usesSsh = ({ login, url = "" }) => login === "ssh" || /^\s*(ssh:\/\/|[^\s/]+@[^\s/]+:)/.test(url);

/** Fields that the form hides are not sent. @param {Record<string, string>} input */
export function requestParts(input) {
  const text = (/** @type {string} */ name) => input[name]?.trim() ?? "";
  const isShared = Boolean(input.sharesWith);
  /** @type {Record<string, {username?: string, token?: string, sshKey?: string} | undefined>} */
  const logins = {
    none: {},
    token: { username: text("username"), token: text("token") },
    // OpenSSH refuses a key without the final newline.
    ssh: { sshKey: `${text("sshKey")}\n` },
  };
  const server = usesSsh(input)
    ? { url: text("url"), hostKeys: items(input.hostKeys, "\n") }
    : { url: text("url"), caPem: text("caPem") && input.caPem };
  return {
    settings: {
      .../** @type {{url?: string, hostKeys?: string[], caPem?: string}} */ (isShared ? {} : server),
      gitRef: text("ref"),
      path: text("path"),
      files: items(input.files),
      profiles: items(input.profiles),
      policies: items(input.policies),
      interval: seconds(input.interval),
      timeout: seconds(input.timeout),
      allowBuild: Boolean(input.allowBuild),
    },
    credentials: isShared ? undefined : logins[input.login],
    options: { envFiles: items(input.envFiles), sharesWith: text("sharesWith") },
    ageKey: (!isShared && text("ageKey")) || undefined,
  };
}

/** @param {Record<string, string>} input */
export function variablesOf(input) {
  const { values, invalidLine } = parseVariables(input.variables ?? "");
  if (invalidLine) throw refusal(`Line ${invalidLine} of the variables is not NAME=VALUE.`);
  return Object.keys(values).length ? values : undefined;
}

/** The flags of `source add` and `source update`. Keys and variables appear only as the names of files. @param {Record<string, string>} input */
export function flagsOf(input) {
  const { settings, credentials, options, ageKey } = requestParts(input);
  return Object.entries({
    "share-with": options?.sharesWith,
    ref: settings.gitRef,
    path: settings.path,
    file: settings.files,
    "env-file": options?.envFiles,
    "var-file": input.variables?.trim() && "VARIABLES_FILE",
    profile: settings.profiles,
    policy: settings.policies,
    interval: settings.interval,
    "deploy-timeout": settings.timeout,
    "git-user": credentials?.username,
    "git-token-file": credentials?.token && "TOKEN_FILE",
    "ssh-key": credentials?.sshKey && "KEY_FILE",
    "host-key": settings.hostKeys,
    "git-ca": settings.caPem && "CA_FILE",
    "age-key-file": ageKey && "AGE_KEY_FILE",
  }).flatMap(([flag, values]) => [values].flat().flatMap((value) => (value ? [`--${flag}`, value] : [])));
}

/** @param {Record<string, string>} input @param {string} label @param {string} name @param {Props} [props] */
export const entry = (input, label, name, props) =>
  field(label, h(props?.rows ? "textarea" : "input", { ...VERBATIM, ...props, ...bind(input, name) }));

/** @param {Record<string, string>} input @param {keyof typeof LABELS} name @param {Props} [props] */
const setting = (input, name, props) => entry(input, LABELS[name], name, props);

const row = (/** @type {Child[]} */ ...fields) => h("div.pair", {}, fields);

/** Offers the repositories that other sources of the namespace have. @param {Record<string, string>} input */
function sharingField(input) {
  const owners = sourcesIn(input.namespace).filter(({ name, options }) => name !== input.name && !options?.sharesWith);
  const names = new Set([...owners.map(({ name }) => name), input.sharesWith ?? ""].filter(Boolean));
  if (!names.size) return undefined;
  return h(
    "div.field",
    {},
    field(
      LABELS.sharesWith,
      select(LABELS.sharesWith, bind(input, "sharesWith"), [
        ["", "Its own"],
        ...[...names].map((name) => /** @type {[string, string]} */ ([name, `Shared with ${name}`])),
      ]),
    ),
    input.sharesWith && muted(`It uses the URL, login, age keys and webhook of source ${input.sharesWith}.`),
  );
}

/** @param {Record<string, string>} input @param {Source} [source] */
function serverFields(input, source) {
  /** @type {[string, string][]} */
  const kept = source?.credentialKind ? [["keep", `Keep the ${source.credentialKind.replace("ssh-", "SSH ")}`]] : [];
  return h(
    "div.stack",
    {},
    setting(input, "url", { required: true, placeholder: "https://git.example.com/team/shop.git" }),
    field(
      "Login",
      select("Login", bind(input, "login"), [
        ...kept,
        ["none", "None"],
        ["token", "Access token"],
        ["ssh", "SSH deploy key"],
      ]),
    ),
    input.login === "token" &&
      row(
        entry(input, "User", "username", { placeholder: "git" }),
        entry(input, "Token", "token", { type: "password", required: true, autocomplete: "new-password" }),
      ),
    input.login === "ssh" && entry(input, "Private key, without a passphrase", "sshKey", { rows: 3, required: true }),
    usesSsh(input) && setting(input, "hostKeys", { rows: 2, required: true, placeholder: "ssh-ed25519 AAAA…" }),
  );
}

/** @param {Record<string, string>} input @param {Source} [source] */
const variableFields = (input, source) =>
  h(
    "div.field",
    {},
    entry(input, "Variables", "variables", { rows: 2, placeholder: "NAME=VALUE" }),
    muted(source ? "These are added or replaced. Values" : "Their values", " are stored encrypted, and never shown."),
    h(
      "div.wrap.choices",
      {},
      source?.variableNames?.map((name) => checkbox(input, `unset ${name}`, `Delete ${name}`)),
    ),
  );

/** @param {Record<string, string>} input @param {Source} [source] The one that is edited. */
export function sourceFields(input, source) {
  const isShared = Boolean(input.sharesWith);
  const buildObstacle = missingPermission(["use", "host-build", input.namespace]);
  const agePlaceholder = source?.givenAgeRecipients ? "Keep the one that it was given" : "AGE-SECRET-KEY-1…";
  return [
    sharingField(input),
    !isShared && serverFields(input, source),
    row(
      setting(input, "ref", { placeholder: "The default branch" }),
      setting(input, "path", { placeholder: "The repository's root" }),
    ),
    variableFields(input, source),
    disclosure("More settings", [
      muted("Separate several files, profiles or policies with commas."),
      row(
        setting(input, "files", { placeholder: "compose.yaml" }),
        setting(input, "envFiles", { placeholder: ".env" }),
      ),
      row(setting(input, "profiles"), setting(input, "policies", { placeholder: "Enough for an unprivileged stack" })),
      row(
        setting(input, "interval", { type: "number", step: "any", placeholder: "180" }),
        setting(input, "timeout", { type: "number", step: "any", placeholder: "1800" }),
      ),
      !isShared && !usesSsh(input) && setting(input, "caPem", { rows: 2 }),
      !isShared &&
        entry(input, "Age key, for files that are already encrypted", "ageKey", {
          rows: 2,
          placeholder: agePlaceholder,
        }),
      !isShared &&
        source?.givenAgeRecipients &&
        checkbox(input, "deleteAgeKey", "Delete the age key that it was given"),
      !isShared && source && checkbox(input, "rotate", "Make a new webhook secret"),
      buildObstacle && !input.allowBuild
        ? muted("It cannot build images. ", buildObstacle)
        : checkbox(input, "allowBuild", LABELS.allowBuild),
    ]),
  ];
}
