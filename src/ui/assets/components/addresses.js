// Where visitors reach a stack: its routes, and then its published ports.

import { list } from "../data/api.js";
import { can } from "../data/session.js";
import { h } from "../lib/dom.js";
import { code } from "./basics.js";
import { externalLink, routeLink } from "./ports.js";
import { stackHref } from "./stacks.js";

/** @param {string} namespace */
export const listServices = (namespace) => list("NetworkService/ListServices", { namespace }, (page) => page.services);

/** Nothing is sent without the permission, because denials are audited. @param {string} namespace */
export const visibleServices = (namespace) =>
  (can("read", "network", namespace) ? listServices(namespace).data : undefined) ?? [];

const isLoopback = (address = "") => /^127\.|^::1$/.test(address);

/** A port need not speak HTTP, but most do. @param {string | undefined} host @param {number} port @param {boolean} [udp] */
function portLink(host, port, udp) {
  const address = host?.includes(":") ? `[${host}]:${port}` : `${host ?? "port "}${host ? ":" : ""}${port}`;
  const isReachable = host && !udp && !isLoopback(host);
  return isReachable ? externalLink(`http://${address}/`, address) : code(`${address}${udp ? "/udp" : ""}`);
}

/** @param {Service} service @returns {[key: string, link: Child][]} */
function publishedPorts({ name, ingress = [], endpoints = [], routes = [] }) {
  const endpoint = endpoints.find(({ ready }) => ready) ?? endpoints[0];
  // The gateway may reach a task through a port of its own.
  const isGateways = (/** @type {TaskPort} */ { hostIp, container }) =>
    isLoopback(hostIp) && routes.some(({ port }) => port === container);
  const hostPorts = (endpoint?.ports ?? []).flatMap((one) =>
    one.host && !isGateways(one) ? { ...one, port: one.host } : [],
  );
  return [...ingress, ...hostPorts].map(({ port, hostIp, udp }) => {
    const isOnEveryAddress = !hostIp || ["0.0.0.0", "::"].includes(hostIp);
    return [`${name} ${port} ${udp}`, portLink(isOnEveryAddress ? endpoint?.nodeAddress : hostIp, port, udp)];
  });
}

/** The first addresses, and a link to the others. @param {Named} stack @param {Service[]} services Its own. @param {number} limit */
export function addressLinks(stack, services, limit) {
  /** @type {[key: string, link: Child][]} */
  const routes = services
    .flatMap((service) => service.routes ?? [])
    .map((route) => [`${route.host} ${route.path}`, routeLink(route)]);
  const links = [...new Map([...routes, ...services.flatMap(publishedPorts)]).values()];
  if (!links.length) return undefined;
  const more = links.length - limit;
  return h(
    "span.wrap.addresses",
    {},
    links.slice(0, limit),
    more > 0 && h("a.muted", { href: stackHref(stack, "addresses") }, `+${more} more`),
  );
}
