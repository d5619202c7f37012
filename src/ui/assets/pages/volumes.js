import { volumeBackups } from "../actions/backups.js";
import { ago, badge, cli, facts, heading, href, jobLinks, muted, nodeLink } from "../components/basics.js";
import { empty, loaded, notFound } from "../components/states.js";
import { listing } from "../components/table.js";
import { STALE, list, query } from "../data/api.js";
import { namespace } from "../data/session.js";
import { progress } from "../data/transfers.js";
import { h } from "../lib/dom.js";
import { bytes, fullName, shortName, word } from "../lib/format.js";

/** @type {Record<string, Tone>} */
const TONES = { ready: "good", creating: "busy", failed: "bad", unavailable: "bad" };

/** @param {Volume} volume */
const condition = ({ state }) => ({ word: word(state), tone: TONES[word(state)] ?? "idle" });

/** A path is known by itself, and not by the name of its record. @param {Volume} volume */
const title = (volume) => (volume.location && !volume.copy ? volume.location : shortName(volume));

/** @param {Volume} volume */
const volumeLink = (volume) => h("a.name", { href: href("volumes", volume.namespace, volume.name) }, title(volume));

/** @param {Volume} volume */
function users({ namespace, jobs, copy }) {
  if (copy) return muted(`${word(copy.role)} copy of ${copy.volume}`);
  return jobs && jobLinks(namespace, jobs);
}

/** @param {Volume} volume */
function lastBackup({ backup }) {
  if (!backup?.error) return ago(backup?.backupTime);
  // The time is that of the last success.
  return [ago(backup.backupTime), " ", badge({ word: "now failing", tone: "bad" })];
}

/** The time of a copy that is in sync is no age. @param {VolumeSync} sync @param {string | undefined} copyTime */
function syncState({ state, percent }, copyTime) {
  if (state === "SYNC_STATE_IN_SYNC") return badge({ word: "in sync", tone: "good" });
  if (state === "SYNC_STATE_SYNCING") return badge({ word: `catching up, ${percent ?? 0}%`, tone: "busy" });
  if (!copyTime) return badge({ word: "incomplete", tone: "busy" });
  return [badge({ word: "stale", tone: "bad" }), " ", ago(copyTime)];
}

/** @param {Volume} volume */
function standbyCopy({ standby }) {
  if (!standby) return undefined;
  if (standby.sync) {
    const exposure = standby.sync.encrypted ? [] : [" ", muted("not encrypted")];
    return [nodeLink(standby.node), " ", syncState(standby.sync, standby.copyTime), exposure];
  }
  if (!standby.copyTime) return badge({ word: standby.node ? "incomplete" : "none", tone: "busy" });
  return [nodeLink(standby.node), " ", ago(standby.copyTime)];
}

/** The most urgent thing to say. @param {Volume} volume */
const note = ({ message, transfer, backup, standby }) =>
  message ?? (transfer && progress(transfer)) ?? backup?.error ?? backup?.retentionError ?? standby?.message;

/** @param {{namespace: string, stack?: string}} filter */
export const listVolumes = (filter) => list("VolumeService/ListVolumes", filter, (page) => page.volumes);

export const volumesPage = () => [
  heading("Volumes", { tools: cli("volume", "ls") }),
  volumeTable(listVolumes({ namespace: namespace() })),
];

/** @param {string} namespace @param {string} name */
export function volumePage(namespace, name) {
  const response = query("VolumeService/GetVolume", { namespace, name, ...STALE });
  if (response.error?.code === "not_found") return notFound(`Volume ${name}`);
  return loaded(response, ({ volume }) => [
    heading(title(volume), { about: `Volume in namespace ${namespace}`, status: condition(volume) }),
    facts({
      Node: nodeLink(volume.node),
      "Used by": users(volume),
      "Last backup": lastBackup(volume),
      Standby: standbyCopy(volume),
      Note: note(volume),
    }),
    !volume.copy && volumeBackups(volume),
  ]);
}

/** @param {Loadable<Volume[]>} volumes */
export const volumeTable = (volumes) =>
  listing("Volumes", volumes, {
    key: fullName,
    search: (volume) => [word(volume.state), volume.location, volume.node, volume.jobs],
    none: empty("No volumes", "A volume keeps data when its tasks are replaced.", cli("volume", "create", "data")),
    columns: [
      ["Volume", volumeLink, title],
      ["State", (volume) => badge(condition(volume)), ({ state }) => state],
      [
        "Size",
        ({ sizeBytes }) => (sizeBytes ? bytes(Number(sizeBytes)) : muted("unlimited")),
        ({ sizeBytes }) => sizeBytes ?? 0,
      ],
      ["Class", (volume) => volume.storageClass ?? volume.driver],
      ["Node", (volume) => (volume.shared ? muted("shared") : nodeLink(volume.node)), (volume) => volume.node ?? ""],
      ["Used by", users],
      ["Last backup", lastBackup, ({ backup }) => backup?.backupTime ?? ""],
      ["Standby", standbyCopy, ({ standby }) => standby?.copyTime ?? ""],
      ["Note", note],
    ],
  });
