// The backups in a target.

import { h } from "../lib/dom.js";
import { retain } from "../lib/render.js";
import { ago, badge, card, code, muted } from "./basics.js";
import { empty, loaded } from "./states.js";
import { table } from "./table.js";

/** As in restic's own listings. @param {VolumeBackup} backup */
export const shortId = ({ id }) => id.slice(0, 8);

/** The local date and time. @param {VolumeBackup} backup */
export const madeAt = ({ time }) => new Date(time).toLocaleString("sv");

/** What speaks against a backup, if anything. @param {VolumeBackup} backup */
export function caveats({ ofOtherCluster, cluster, unverified, ofEarlierVolume, emptyVolumes }) {
  const all = [
    ofOtherCluster && [badge({ word: "other cluster", tone: "busy" }), code(cluster)],
    unverified && badge({ word: "unverified", tone: "bad" }),
    ofEarlierVolume && muted("of an earlier volume"),
    emptyVolumes && muted(`empty: ${emptyVolumes.join(", ")}`),
  ].filter(Boolean);
  return all.length ? h("span.wrap", {}, all) : undefined;
}

/**
 * A node runs restic for each listing, so there is none until the user asks.
 * @param {(listing: number) => Loadable<StackBackup[]>} load Another number must cause another request.
 * @param {(backup: VolumeBackup) => Child} restore The action that restores a backup.
 * @param {Child} tools
 */
export function backupCard(load, restore, tools) {
  const state = retain(["backups", location.hash], () => ({ listing: 0 }));
  const onclick = () => (state.listing += 1);
  /** @type {Column<StackBackup>[]} */
  const columns = [
    ["Backup", ({ backup }) => code(shortId(backup))],
    ["Made", ({ backup }) => [madeAt(backup), " ", ago(backup.time)]],
    ["Data", ({ data }) => data?.join(", ")],
    ["Note", ({ backup }) => caveats(backup)],
    ["Action", ({ backup }) => restore(backup)],
  ];
  const rows = (/** @type {StackBackup[]} */ backups) =>
    backups.length
      ? table("Saved backups", backups.toReversed(), columns, { key: ({ backup }) => backup.id, pageSize: 10 })
      : empty("No backups yet");
  return card("Backups", state.listing > 0 && loaded(load(state.listing), rows), [
    h("button.button", { key: "list", type: "button", onclick }, state.listing ? "Refresh" : "List backups"),
    tools,
  ]);
}
