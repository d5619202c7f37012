import { badge, cli, heading, jobLinks, muted, nodeLink } from "../components/basics.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { list } from "../data/api.js";
import { namespace } from "../data/session.js";
import { h } from "../lib/dom.js";
import { bytes, fullName, shortName, word } from "../lib/format.js";

/** @type {Record<string, Tone>} */
const TONES = { ready: "good", creating: "busy", failed: "bad", unavailable: "bad" };

export const volumesPage = () => [
  heading("Volumes", { tools: cli("volume", "ls") }),
  listing(
    "Volumes",
    list("VolumeService/ListVolumes", { namespace: namespace() }, (page) => page.volumes),
    {
      key: fullName,
      search: (volume) => [word(volume.state), volume.node, volume.jobs],
      none: empty("No volumes", "A volume keeps data when its tasks are replaced.", cli("volume", "create", "data")),
      columns: [
        ["Volume", (volume) => h("span.name", {}, shortName(volume)), shortName],
        [
          "State",
          ({ state }) => badge({ word: word(state), tone: TONES[word(state)] ?? "idle" }),
          ({ state }) => state,
        ],
        [
          "Size",
          ({ sizeBytes }) => (sizeBytes ? bytes(Number(sizeBytes)) : muted("unlimited")),
          ({ sizeBytes }) => sizeBytes ?? 0,
        ],
        ["Class", (volume) => volume.storageClass ?? volume.driver],
        ["Node", (volume) => (volume.shared ? muted("shared") : nodeLink(volume.node)), (volume) => volume.node ?? ""],
        ["Used by", (volume) => volume.jobs && jobLinks(volume.namespace, volume.jobs)],
        ["Note", (volume) => volume.message],
      ],
    },
  ),
];
