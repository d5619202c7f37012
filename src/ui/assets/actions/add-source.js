// The form that adds a source, and the keys that it shows afterwards.

import { VERBATIM, bind, checkbox, copyField, field, href, muted, notice, select } from "../components/basics.js";
import { action, missingPermission } from "../components/dialog.js";
import { sourceCommand } from "../components/sources.js";
import { write } from "../data/api.js";
import { writableNamespace } from "../data/session.js";
import { isPaused, webhookUrl } from "../data/sources.js";
import { h } from "../lib/dom.js";
import { shortName } from "../lib/format.js";

const items = (text = "", separator = ",") =>
  text
    .split(separator)
    .map((item) => item.trim())
    .filter(Boolean);

const seconds = (text = "") => (text ? `${Number(text)}s` : undefined);

/** Fields that the chosen login hides are not sent. @param {Record<string, string>} input */
function requestOf(input) {
  const text = (/** @type {string} */ name) => input[name]?.trim() ?? "";
  const usesSsh = input.login === "ssh";
  /** @type {Record<string, {username?: string, token?: string, sshKey?: string} | undefined>} */
  const credentials = {
    token: { username: text("username"), token: text("token") },
    // OpenSSH refuses a key without the final newline.
    ssh: { sshKey: `${text("sshKey")}\n` },
  };
  return {
    namespace: text("namespace"),
    name: text("name"),
    settings: {
      url: text("url"),
      gitRef: text("ref"),
      path: text("path"),
      files: items(input.files),
      profiles: items(input.profiles),
      policies: items(input.policies),
      interval: seconds(input.interval),
      timeout: seconds(input.timeout),
      allowBuild: Boolean(input.allowBuild),
      hostKeys: usesSsh ? items(input.hostKeys, "\n") : [],
      caPem: usesSsh ? "" : text("caPem"),
    },
    credentials: credentials[input.login],
    paused: Boolean(input.paused),
  };
}

/** Credentials appear only as the names of files. @param {ReturnType<typeof requestOf>} request */
function commandOf({ namespace, name, settings, credentials, paused }) {
  const flags = Object.entries({
    ref: settings.gitRef,
    path: settings.path,
    file: settings.files,
    profile: settings.profiles,
    policy: settings.policies,
    interval: settings.interval,
    "deploy-timeout": settings.timeout,
    "git-user": credentials?.username,
    "git-token-file": credentials?.token && "TOKEN_FILE",
    "ssh-key": credentials?.sshKey && "KEY_FILE",
    "host-key": settings.hostKeys,
    "git-ca": settings.caPem && "CA_FILE",
  }).flatMap(([flag, values]) => [values].flat().flatMap((value) => (value ? [`--${flag}`, value] : [])));
  if (settings.allowBuild) flags.push("--allow-build");
  if (paused) flags.push("--paused");
  return sourceCommand("add", { namespace, name: name || "NAME" }, settings.url || "URL", ...flags);
}

/** @param {Record<string, string>} input */
function form(input) {
  /** @type {(label: string, name: string, props?: Props) => VNode} */
  const entry = (label, name, props) =>
    field(label, h(props?.rows ? "textarea" : "input", { ...VERBATIM, ...props, ...bind(input, name) }));
  const row = (/** @type {Child[]} */ ...fields) => h("div.pair", {}, fields);
  const buildObstacle = missingPermission(["use", "host-build", input.namespace]);
  return [
    row(
      entry("Stack name", "name", { required: true, autofocus: true }),
      entry("Namespace", "namespace", { required: true }),
    ),
    entry("Repository URL", "url", { required: true, placeholder: "https://git.example.com/team/shop.git" }),
    row(
      entry("Branch, tag or commit", "ref", { placeholder: "The default branch" }),
      entry("Directory", "path", { placeholder: "The repository's root" }),
    ),
    field(
      "Login",
      select("Login", bind(input, "login"), [
        ["none", "None"],
        ["token", "Access token"],
        ["ssh", "SSH deploy key"],
      ]),
    ),
    input.login === "token" &&
      row(
        entry("User", "username", { placeholder: "git" }),
        entry("Token", "token", { type: "password", required: true, autocomplete: "new-password" }),
      ),
    input.login === "ssh" &&
      h(
        "div.stack",
        {},
        entry("Private key, without a passphrase", "sshKey", { rows: 3, required: true }),
        entry("The server's host keys, one per line", "hostKeys", {
          rows: 2,
          required: true,
          placeholder: "ssh-ed25519 AAAA…",
        }),
      ),
    h(
      "div.field",
      {},
      checkbox(input, "paused", "Start paused, to encrypt files for its key first"),
      buildObstacle && !input.allowBuild
        ? muted("It cannot build images. ", buildObstacle)
        : checkbox(input, "allowBuild", "Allow builds, which run the repository's code on a node"),
    ),
    h(
      "details",
      {},
      h("summary", {}, "More settings"),
      h(
        "div.stack",
        {},
        muted("Separate several files, profiles or policies with commas."),
        row(entry("Compose files", "files", { placeholder: "compose.yaml" }), entry("Profiles", "profiles")),
        row(
          entry("Poll interval in seconds", "interval", { type: "number", placeholder: "180" }),
          entry("Deploy timeout in seconds", "timeout", { type: "number", placeholder: "1800" }),
        ),
        entry("Policies", "policies", { placeholder: "Enough for an unprivileged stack" }),
        input.login !== "ssh" && entry("CA certificates of the server, as PEM", "caPem", { rows: 2 }),
      ),
    ),
  ];
}

/** @param {Responses["SourceService/CreateSource"]} response */
const keys = ({ source, webhookSecret }) => [
  copyField("Age recipient", source.ageRecipient),
  muted("Encrypt SOPS files for this public key.", isPaused(source) && " Then resume the source."),
  copyField("Webhook URL", webhookUrl(source)),
  webhookSecret && copyField("Webhook secret", webhookSecret),
  muted(
    "To deploy without waiting for a poll, add a push webhook to the repository. The forge must be able to reach this address.",
  ),
  notice(
    "warn",
    webhookSecret
      ? "Copy the webhook secret now. It is not shown again."
      : "The response had no webhook secret. The source's page has the command that makes a new one.",
  ),
];

export function addSource() {
  const namespace = writableNamespace("source");
  /** @type {import("../components/dialog.js").Describe} */
  const describe = (input) => {
    input.namespace ??= namespace;
    input.login ??= "none";
    const request = requestOf(input);
    return {
      title: "Add a source",
      body: form(input),
      commands: [commandOf(request)],
      async perform() {
        const response = await write("SourceService/CreateSource", request);
        location.hash = href("sources", response.source.namespace, response.source.name);
        return () => ({ title: `Added source ${shortName(response.source)}`, body: keys(response) });
      },
    };
  };
  return action("Add source", ["write", "source", namespace], describe, true);
}
