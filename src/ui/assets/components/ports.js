// Ports and routes as text and links.

import { STALE, query } from "../data/api.js";
import { can } from "../data/session.js";
import { h } from "../lib/dom.js";
import { code } from "./basics.js";

/** The response lists every node, and the gateway's ports rarely change. */
const SETTINGS_MS = 30_000;

/** @param {number} first @param {number} count */
const range = (first, count) => (count > 1 ? `${first}-${first + count - 1}` : `${first}`);

/** "127.0.0.1:8080 → 80/udp", or only the container's port. @param {{address?: string, port?: number, container: number, count?: number, udp?: boolean}} port */
export function portText({ address, port, container, count = 1, udp }) {
  const host = address?.includes(":") ? `[${address}]:` : address ? `${address}:` : "";
  return `${port ? `${host}${range(port, count)} → ` : ""}${range(container, count)}${udp ? "/udp" : ""}`;
}

/** @param {string} url */
export const externalLink = (url, text = url) =>
  h("a.url", { href: url, target: "_blank", rel: "noopener noreferrer" }, text);

/** A link, unless the route has no single host or the gateway's port is unknown. @param {Route} route */
export function routeLink({ host = "*", path = "/", acme, tlsSecret }) {
  const settings =
    can("read", "cluster") && query("NetworkService/GetNetworkSettings", STALE, SETTINGS_MS).data?.settings;
  if (!settings) return code(`${host}${path}`);
  const [scheme, standard, port] =
    acme || tlsSecret ? ["https", 443, settings.httpsPort] : ["http", 80, settings.httpPort];
  const url = `${scheme}://${host}${port && port !== standard ? `:${port}` : ""}${path}`;
  return host.includes("*") ? code(url) : externalLink(url);
}
