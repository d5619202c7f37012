// Follows backups and restores, which the cluster carries out.

import { bytes, word } from "../lib/format.js";
import { call } from "./api.js";
import { sleep } from "./connection.js";
import { ApiError } from "./transport.js";

const POLL_MS = 300;

/** @param {VolumeTransfer} transfer */
export function progress({ kind, phase, node, message, copiedBytes, totalBytes }) {
  const title = word(kind, 3) + (node ? ` to ${node}` : "");
  const copied = Number(copiedBytes ?? 0);
  const total = Number(totalBytes ?? 0);
  const amount = total >= copied ? `${bytes(copied)} of ${bytes(total)}` : bytes(copied);
  return `${title}: ${message ?? word(phase, 3)}${copied ? `, ${amount}` : ""}`;
}

/** @param {OmittedData} data */
export const omission = ({ name, reason }) => `Left out: ${name}: ${reason}.`;

/** @param {VolumeTransfer} transfer */
const hasFailed = ({ phase }) => word(phase, 3) === "failed";

/** @param {VolumeTransfer} transfer @param {(step: string) => void} report */
async function endOf(transfer, report) {
  const { namespace, id } = transfer;
  while (!hasFailed(transfer) && word(transfer.phase, 3) !== "succeeded") {
    report(`The ${progress(transfer)}. This goes on if you close the page.`);
    await sleep(POLL_MS);
    const [current] = (await call("VolumeService/ListVolumeTransfers", { namespace, id })).transfers ?? [];
    if (!current) throw new ApiError({ code: "not_found", message: `Transfer ${id} is no longer listed.` });
    transfer = current;
  }
  return transfer;
}

/**
 * Waits for transfers, and returns what the user should know about them. Fails unless they have covered all that they should.
 * @param {Started} started
 * @param {(step: string) => void} report
 */
export async function finish({ transfers = [], omitted = [], paths = {} }, report) {
  const ended = [];
  for (const transfer of transfers) ended.push(await endOf(transfer, report));
  const names = (/** @type {VolumeTransfer} */ { volumes = [] }) =>
    volumes.map(({ name }) => paths[name] ?? name).join(", ");
  const failures = [
    ...ended.filter(hasFailed).map((one) => `The ${word(one.kind, 3)} of ${names(one)} has failed: ${one.message}.`),
    ...omitted.filter(({ failed }) => failed).map(omission),
  ];
  if (failures.length) throw new ApiError({ code: "aborted", message: failures.join(" ") });
  const pauses = ended.flatMap(({ pauseMs }) => (pauseMs === undefined ? [] : [Number(pauseMs)]));
  return [
    ...(pauses.length ? [`Containers were paused for up to ${Math.max(...pauses)} ms.`] : []),
    ...ended.flatMap(({ warnings = [] }) => warnings.map((warning) => `Warning: ${warning}.`)),
    ...omitted.map(omission),
  ];
}
