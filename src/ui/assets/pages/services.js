// How jobs are reached: names, virtual addresses, ingress ports and gateway routes.

import { cli, code, heading, jobLink, muted } from "../components/basics.js";
import { progress } from "../components/jobs.js";
import { portText, routeLink } from "../components/ports.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { list } from "../data/api.js";
import { namespace } from "../data/session.js";
import { fullName, shortName } from "../lib/format.js";

/** @param {Service} service */
function endpoints({ endpoints = [] }) {
  const ready = endpoints.filter((endpoint) => endpoint.ready).length;
  return progress(ready, endpoints.length, "ready", ready < endpoints.length ? "warn" : "good");
}

/** @param {Service} service */
const ports = ({ ingress = [] }) => ingress.map((port) => portText({ ...port, address: port.hostIp })).join(", ");

/** @param {string} namespace @param {(service: Service) => boolean} belongs */
export function serviceTables(namespace, belongs) {
  const { data, error } = list("NetworkService/ListServices", { namespace }, (page) => page.services);
  const services = data?.filter(belongs);
  const routes = services?.flatMap((service) =>
    (service.routes ?? []).map((route) => ({ ...route, service, match: `${route.host ?? "*"}${route.path ?? "/"}` })),
  );
  return {
    hasRoutes: Boolean(routes?.length),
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
    routes: listing(
      "Routes",
      { data: routes, error },
      {
        key: (route) => `${route.match} ${fullName(route.service)}`,
        none: empty("No routes", ["Add ", code("routes"), " to a job to serve it by host name through the gateway."]),
        columns: [
          ["Address", routeLink, (route) => route.match],
          ["Service", (route) => jobLink(route.service)],
          ["Port", (route) => route.port],
          ["Endpoints", (route) => endpoints(route.service)],
          ["TLS", (route) => (route.acme ? "ACME" : route.tlsSecret ? `secret ${route.tlsSecret}` : muted("none"))],
        ],
      },
    ),
  };
}

export function servicesPage() {
  const { services, routes } = serviceTables(namespace(), () => true);
  return [heading("Services and routes", { tools: cli("service", "ls") }), services, routes];
}
