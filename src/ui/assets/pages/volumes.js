import { ago, badge, cli, heading, jobLinks, muted, nodeLink } from "../components/basics.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { list } from "../data/api.js";
import { namespace } from "../data/session.js";
import { h } from "../lib/dom.js";
import { bytes, fullName, shortName, word } from "../lib/format.js";

/** @type {Record<string, Tone>} */
const TONES = { ready: "good", creating: "busy", failed: "bad", unavailable: "bad" };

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

/** @param {Volume} volume */
function standbyCopy({ standby }) {
  if (!standby) return undefined;
  if (!standby.copyTime) return badge({ word: standby.node ? "incomplete" : "none", tone: "busy" });
  return [nodeLink(standby.node), " ", ago(standby.copyTime)];
}

/** @param {VolumeTransfer} transfer */
function progress({ kind, phase, node, message, copiedBytes, totalBytes }) {
  const title = word(kind, 3) + (node ? ` to ${node}` : "");
  const copied = Number(copiedBytes ?? 0);
  const total = Number(totalBytes ?? 0);
  const amount = total >= copied ? `${bytes(copied)} of ${bytes(total)}` : bytes(copied);
  return `${title}: ${message ?? word(phase, 3)}${copied ? `, ${amount}` : ""}`;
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

/** @param {Loadable<Volume[]>} volumes */
export const volumeTable = (volumes) =>
  listing("Volumes", volumes, {
    key: fullName,
    search: (volume) => [word(volume.state), volume.node, volume.jobs],
    none: empty("No volumes", "A volume keeps data when its tasks are replaced.", cli("volume", "create", "data")),
    columns: [
      ["Volume", (volume) => h("span.name", {}, shortName(volume)), shortName],
      ["State", ({ state }) => badge({ word: word(state), tone: TONES[word(state)] ?? "idle" }), ({ state }) => state],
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
