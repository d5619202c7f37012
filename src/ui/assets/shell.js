// What surrounds every page: navigation, the cluster's state, and the user.

import { badge, cli, href, muted, navigation, notice, select, tabs } from "./components/basics.js";
import { overlays } from "./components/dialog.js";
import { icon } from "./components/icons.js";
import { clusterState, connection, logOut, token } from "./data/connection.js";
import { can, grantedNamespaces, namespace, selectNamespace } from "./data/session.js";
import { status } from "./data/status.js";
import { keepWatching, objects } from "./data/store.js";
import { h } from "./lib/dom.js";
import { retain } from "./lib/render.js";
import { NAVIGATION, currentEntry, currentPage, currentPath } from "./routes.js";

function namespacePicker() {
  const known = retain("namespaces", () => new Set(grantedNamespaces())).add(namespace());
  for (const job of objects("job").data ?? []) known.add(job.namespace);
  if (can("read", "job")) known.add("");
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) => {
    selectNamespace(target.value);
    if (currentPath().length > 2) location.hash = href(currentPath()[0]);
  };
  return select(
    "Namespace",
    { value: namespace(), onchange },
    [...known].sort().map((name) => [name, name || "All namespaces"]),
  );
}

const themePicker = () =>
  select(
    "Theme",
    {
      value: localStorage.getItem("theme") ?? "",
      onchange: (event) => localStorage.setItem("theme", event.target.value),
    },
    [
      ["", "Auto theme"],
      ["light", "Light"],
      ["dark", "Dark"],
    ],
  );

function connectionView() {
  const { leader, manager } = connection.status?.meta ?? {};
  const states = {
    live: keepWatching() ? status("Reconnecting", "warn") : status("Live", "good"),
    electing: status("Electing a leader", "warn"),
    "no-quorum": status("No quorum", "bad"),
    offline: status("Disconnected", "bad"),
  };
  return h(
    "div.wrap.connection",
    { role: "status", "aria-label": "Connection" },
    badge(states[clusterState()]),
    !connection.error && muted(leader && `Leader ${leader} · `, `via ${manager}`),
  );
}

function banner() {
  if (clusterState() === "no-quorum") {
    return notice(
      "bad",
      h("strong", {}, "The cluster has no quorum"),
      h(
        "p",
        {},
        `Running tasks keep running, but nothing can be changed or rescheduled until a majority of the managers is back. This is the last state that ${connection.status?.meta.manager} knows.`,
      ),
      cli("cluster", "status"),
    );
  }
  if (clusterState() !== "offline") return false;
  const others =
    location.protocol === "https:" &&
    connection.status?.members?.map(({ name, apiAddress }) =>
      h("a", { href: `https://${apiAddress}/ui/${location.hash}` }, `Open ${name}`),
    );
  return notice(
    "bad",
    h("strong", {}, "No manager can be reached"),
    h(
      "p",
      {},
      "This is the last known state. The page keeps trying.",
      others && " It can move to another manager only if this browser trusts the cluster's CA.",
    ),
    others && h("div.wrap", {}, others),
  );
}

/** The other lists of the navigation's entry. The page of one object has tabs of its own. */
function sectionTabs() {
  const sections = NAVIGATION[currentEntry()] ?? [];
  const current = sections.find(({ path }) => path === currentPath().join("/"));
  if (!current || sections.length < 2) return false;
  return tabs(
    "Sections",
    current.title,
    sections.map(({ title, path }) => [title, href(path)]),
  );
}

/** @param {Responses["AuthService/WhoAmI"]} user */
export function shell(user) {
  const [section, space, name] = currentPath();
  // A link may lead into another namespace.
  if (name && namespace() && can("read", "job", space)) selectNamespace(space);
  const key = `${section}/${space}/${name}`;
  const last = retain("page", () => ({ key }));
  const updated = (/** @type {HTMLElement} */ main) => {
    if (last.key === key) return;
    last.key = key;
    main.focus();
    scrollTo(0, 0);
  };
  return h(
    "div.shell",
    {},
    h("button.button.skip", { onclick: () => document.querySelector("main")?.focus() }, "Skip to content"),
    h(
      "aside",
      {},
      h("a.brand", { href: href() }, h("img", { src: "logo.svg", alt: "", width: 26, height: 26 }), "Quorate"),
      h(
        "nav",
        navigation("Main", currentEntry()),
        Object.entries(NAVIGATION).map(([title, [{ path, key }]]) =>
          h(
            "a",
            { href: href(path), "aria-current": title === currentEntry() && "page" },
            icon(title),
            title,
            h("kbd", { "aria-hidden": "true" }, `g ${key}`),
          ),
        ),
      ),
    ),
    h(
      "div",
      {},
      h(
        "header.topbar.wrap",
        {},
        connectionView(),
        namespacePicker(),
        themePicker(),
        muted(user.credential === "none" ? "No authentication" : user.name),
        Boolean(token()) && h("button.link", { onclick: logOut }, "Log out"),
      ),
      h("main.stack", { key, tabindex: -1, updated }, banner(), sectionTabs(), currentPage()),
    ),
    overlays(),
  );
}
