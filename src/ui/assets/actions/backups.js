// Backs up and restores a stack or a volume. The cluster chooses the backups and the nodes.

import { backupCard, caveats, madeAt, shortId } from "../components/backups.js";
import { code, muted, notice } from "../components/basics.js";
import { action } from "../components/dialog.js";
import { loaded } from "../components/states.js";
import { attempt, poll, query, write } from "../data/api.js";
import { finish, omission } from "../data/transfers.js";
import { ApiError } from "../data/transport.js";
import { h } from "../lib/dom.js";
import { fullName, shortName } from "../lib/format.js";
import { compose } from "./stack.js";

const PAUSE = "Containers that write the data are paused for a moment, so that the backup is consistent.";
const REPLACEMENT = "The services restart once the data is complete. What it replaces is kept as a copy.";

/** @param {Named} stack */
const backUpStack = (stack) =>
  action("Back up", ["export", "volume", stack.namespace], () => ({
    title: `Back up ${shortName(stack)}`,
    body: h("p", {}, `Saves the volumes and paths of the stack. ${PAUSE}`),
    commands: [compose(stack, "backup")],
    async perform(report) {
      const remarks = await finish(await write("StackService/BackupStack", stack), report);
      return [`Backed up ${shortName(stack)}.`, ...remarks].join(" ");
    },
  }));

/** @param {Responses["StackService/RestoreStack"]} plan */
const restorePlan = ({ restores = [], omitted = [] }) => [
  restores.map(({ source: { backup, data = [] }, node, warnings = [] }) => [
    h(
      "p",
      {},
      code(data.join(", ")),
      ` on ${node}, from backup ${shortId(backup)} of ${madeAt(backup)} `,
      caveats(backup),
    ),
    warnings.map((warning) => notice("warn", warning)),
  ]),
  omitted.map((data) => notice("warn", omission(data))),
  muted(REPLACEMENT),
];

/** @param {Named} stack @param {VolumeBackup} [until] The newest backup to consider. */
const restoreStack = (stack, until) =>
  action(until ? "Restore to here" : "Restore data", ["import", "volume", stack.namespace], () => {
    const choice = { time: until?.time, cluster: until?.cluster, allowUnverified: until?.unverified };
    // It is read once, so that the backups cannot change under the user's eyes.
    const plan = query("StackService/RestoreStack", { ...stack, choice, validateOnly: true }, Infinity);
    const flags = [
      ...(choice.time ? ["--at", choice.time] : []),
      ...(choice.cluster ? ["--from-cluster", choice.cluster] : []),
      ...(choice.allowUnverified ? ["--allow-unverified"] : []),
    ];
    return {
      title: `Restore the data of ${shortName(stack)}`,
      body: loaded(plan, restorePlan),
      commands: [compose(stack, "restore", ...flags)],
      async perform(report) {
        const expectedIds = plan.data?.restores?.map(({ source }) => source.backup.id);
        const unready = { code: "invalid_argument", message: "The plan is not ready yet." };
        if (!expectedIds) throw plan.error ?? new ApiError(unready);
        const started = await write("StackService/RestoreStack", { ...stack, choice: { ...choice, expectedIds } });
        return [`Restored the data of ${shortName(stack)}.`, ...(await finish(started, report))].join(" ");
      },
      danger: true,
    };
  });

/** @param {Named} volume */
const backUpVolume = (volume) =>
  action("Back up", ["export", "volume", volume.namespace], () => ({
    title: `Back up ${shortName(volume)}`,
    body: h("p", {}, `Saves the volume, with the other volumes of its tasks. ${PAUSE}`),
    commands: [["volume", "backup", fullName(volume)]],
    async perform(report) {
      const { transfer } = await write("VolumeService/BackupVolume", volume);
      const remarks = await finish({ transfers: [transfer] }, report);
      return [`Backed up ${shortName(volume)}.`, ...remarks].join(" ");
    },
  }));

/** @param {Named} volume @param {VolumeBackup} backup */
const restoreVolume = (volume, backup) =>
  action("Restore", ["import", "volume", volume.namespace], () => ({
    title: `Restore ${shortName(volume)}`,
    body: [
      h("p", {}, `Restores backup ${shortId(backup)} of ${madeAt(backup)}, with the other volumes of its tasks.`),
      caveats(backup),
      muted(REPLACEMENT),
    ],
    commands: [["volume", "restore", fullName(volume), "--backup", shortId(backup)]],
    async perform(report) {
      const { transfer } = await write("VolumeService/RestoreVolume", { ...volume, backupId: backup.id });
      return [`Restored ${shortName(volume)}.`, ...(await finish({ transfers: [transfer] }, report))].join(" ");
    },
    danger: true,
  }));

/** @param {Named} named */
export function stackBackups({ namespace, name }) {
  const stack = { namespace, name };
  const load = async (/** @type {AbortSignal} */ signal) =>
    (await attempt("StackService/ListStackBackups", stack, signal)).backups ?? [];
  return backupCard(
    (listing) => poll(["stack backups", stack, listing], load, Infinity),
    (backup) => restoreStack(stack, backup),
    [backUpStack(stack), restoreStack(stack)],
  );
}

/** @param {Named} named */
export function volumeBackups({ namespace, name }) {
  const volume = { namespace, name };
  const load = async (/** @type {AbortSignal} */ signal) => {
    const { backups = [] } = await attempt("VolumeService/ListVolumeBackups", volume, signal);
    return backups.map((backup) => ({ backup, data: backup.volumes }));
  };
  return backupCard(
    (listing) => poll(["volume backups", volume, listing], load, Infinity),
    (backup) => restoreVolume(volume, backup),
    backUpVolume(volume),
  );
}
