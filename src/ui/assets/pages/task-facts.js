// What a task runs, where it listens and what it mounts.

import { code, muted } from "../components/basics.js";
import { portText } from "../components/ports.js";
import { STALE, query } from "../data/api.js";
import { h } from "../lib/dom.js";

/** @param {string[]} texts */
const lines = (texts) =>
  texts.length > 0 &&
  h(
    "ul",
    {},
    texts.map((text) => h("li", {}, code(text))),
  );

/** @param {JobSpec} spec */
const mounts = ({ containers, volumes = {} }) =>
  Object.entries(containers).flatMap(([name, container]) =>
    (container.mounts ?? []).map(({ volume, target, readOnly }) => {
      const { bind, named } = volumes[volume] ?? {};
      const files = container.options?.mountOptions?.find((options) => options.target === target)?.files;
      const owner = Object.keys(containers).length > 1 ? `${name}: ` : "";
      const source = (bind ?? named ?? files)?.source ?? "tmpfs";
      return `${owner}${source} → ${target}${readOnly ? " (read-only)" : ""}`;
    }),
  );

/** The ports that the task was given, or else those of its spec. @param {Task} task @param {JobSpec} [spec] */
function ports(task, spec) {
  const declared = Object.values(spec?.ports ?? {}).map(({ options, ...port }) => ({
    ...port,
    count: options?.count,
    hostIp: options?.publish?.hostIp,
  }));
  /** @type {TaskPort[]} */
  const all = task.ports ?? declared;
  return all.map((port) =>
    portText({ ...port, address: port.ingress ? port.ingressIp : port.hostIp, port: port.ingress ?? port.host }),
  );
}

/** Only the newest spec can be read, so an older task shows the parts of it that have not changed. @param {Task} task @param {Job} [job] */
export function specFacts(task, job) {
  if (!job) return { Ports: lines(ports(task)) };
  const { namespace, name, spec, version } = job;
  const versions = { namespace, name, fromVersion: task.jobVersion, toVersion: version, ...STALE };
  const changes = task.jobVersion === version ? {} : query("JobService/DiffJobVersions", versions).data;
  const isSame = (/** @type {RegExp} */ fields) => changes && !changes.diff?.some(({ path }) => fields.test(path));
  const main = Object.values(spec.containers).find((container) => !container.options?.hook);
  const olderImage = () =>
    query("JobService/ListJobVersions", { namespace, name, ...STALE }).data?.versions.find(
      (one) => one.version === task.jobVersion,
    )?.image;
  const image = isSame(/^containers/) ? (main?.image ?? main?.command?.[0]) : olderImage();
  return {
    [main?.image ? "Image" : "Program"]: image && code(image),
    Ports: lines(ports(task, isSame(/^ports/) ? spec : undefined)),
    Mounts: isSame(/^volumes|\.mount/)
      ? lines(mounts(spec))
      : changes && muted(`differ from those of version ${version}`),
  };
}
