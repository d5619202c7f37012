// How jobs are reached: names, virtual addresses, ingress ports and gateway routes.

import { listServices } from "../components/addresses.js";
import { badge, cli, code, heading, jobLink, muted } from "../components/basics.js";
import { progress } from "../components/jobs.js";
import { portText, routeLink } from "../components/ports.js";
import { conditionNotice, shown } from "../components/stacks.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { gatewayRoutes } from "../data/gateway.js";
import { namespace } from "../data/session.js";
import { fullName, shortName } from "../lib/format.js";

/** @param {Service} service */
function endpoints({ endpoints = [] }) {
  const ready = endpoints.filter((endpoint) => endpoint.ready).length;
  return progress(ready, endpoints.length, "ready", ready < endpoints.length ? "warn" : "good");
}

/** @param {Service} service */
const ports = ({ ingress = [] }) => ingress.map((port) => portText({ ...port, address: port.hostIp })).join(", ");

/** What narrows a route's host and path. @param {Route} route */
const qualifier = ({ exactPath, hostPattern, pathPattern }) =>
  [exactPath && " (exact)", hostPattern && ` (host ~ ${hostPattern})`, pathPattern && ` (path ~ ${pathPattern})`]
    .filter(Boolean)
    .join("");

/** @param {GatewayRoute} row */
const selector = ({ route }) => `${route.host ?? "*"}${route.path ?? "/"}${qualifier(route)}`;

/** @param {string} namespace @param {(service: Named) => boolean} belongs */
function routeTable(namespace, belongs) {
  const { data, error } = gatewayRoutes(namespace);
  const rows = data && (data.routes ?? []).map((row) => ({ ...row, name: row.job })).filter(belongs);
  return listing(
    "Routes",
    { data: rows, error },
    {
      key: (row) => `${selector(row)} ${fullName(row)}`,
      none: empty("No routes", ["Add ", code("routes"), " to a job to serve it by host name through the gateway."]),
      columns: [
        ["Address", ({ route }) => [routeLink(route), muted(qualifier(route))], selector],
        ["Status", ({ severity }) => badge(severity ? shown(severity) : { word: "ok", tone: "good" })],
        ["Service", jobLink],
        ["Port", ({ route }) => route.port],
        ["Ready", ({ route, readyTasks = 0 }) => route.port && `${readyTasks}`],
        ["TLS", ({ route }) => (route.acme ? "ACME" : route.tlsSecret ? `secret ${route.tlsSecret}` : muted("none"))],
        ["Why", ({ problem, conditions }) => problem ?? conditions?.[0].message],
      ],
    },
  );
}

/** @param {string} namespace @param {(service: Named) => boolean} belongs */
export function serviceTables(namespace, belongs) {
  const { data, error } = listServices(namespace);
  const services = data?.filter(belongs);
  return {
    services: listing(
      "Services",
      { data: services, error },
      {
        key: fullName,
        search: (service) => [service.vip, ports(service)],
        none: empty(
          "No services",
          "A job becomes a service when it joins a network or has an ingress port or a route.",
          cli("network", "status"),
        ),
        columns: [
          ["Service", jobLink, shortName],
          ["Endpoints", endpoints],
          ["Virtual address", (service) => (service.vip ? code(service.vip) : muted("none"))],
          ["Ingress ports", (service) => ports(service) && code(ports(service))],
          ["Networks", (service) => service.networks?.map((network) => network.name).join(", ")],
        ],
      },
    ),
    routes: routeTable(namespace, belongs),
  };
}

export function servicesPage() {
  const { services, routes } = serviceTables(namespace(), () => true);
  const { conditions = [], routes: listed = [], totalRoutes = 0 } = gatewayRoutes(namespace()).data ?? {};
  return [
    heading("Addresses", {
      about: "How services are reached: by visitors through routes and ports, and by each other.",
      tools: cli("service", "ls"),
    }),
    conditions.map(conditionNotice),
    routes,
    services,
    listed.length < totalRoutes && muted(`Showing ${listed.length} of ${totalRoutes} routes. Select a namespace.`),
  ];
}
