// Starts the application.

import { href } from "./components/basics.js";
import { loaded } from "./components/states.js";
import { connection, heartbeat, needsLogin } from "./data/connection.js";
import { identity } from "./data/session.js";
import { mount } from "./lib/render.js";
import { loginPage } from "./pages/login.js";
import { SECTIONS } from "./routes.js";
import { shell } from "./shell.js";

/** Moves the key in a link from `quorate ui` out of the address bar. */
function takeKey() {
  const key = location.protocol === "http:" && /^#key=(\w+)$/.exec(location.hash)?.[1];
  if (!key) return;
  sessionStorage.setItem("key", key);
  history.replaceState(null, "", href());
  connection.error = undefined;
}

let previousKey = "";

/** @param {KeyboardEvent} event */
function shortcut(event) {
  const typing = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
  const section = previousKey === "g" && SECTIONS.find(({ key }) => key === event.key);
  const search = event.key === "/" && document.querySelector("input[type=search]");
  previousKey = event.key;
  if (section) location.hash = href(section.path);
  if (search instanceof HTMLElement) {
    event.preventDefault();
    search.focus();
  }
}

takeKey();
addEventListener("hashchange", takeKey);
addEventListener("keydown", shortcut);
void heartbeat();
mount(() => {
  const theme = localStorage.getItem("theme") ?? "";
  if (document.documentElement.className !== theme) document.documentElement.className = theme;
  return needsLogin()
    ? loginPage()
    : loaded({ data: connection.status, error: connection.error }, () => loaded(identity(), shell));
});
