import { ago, badge, bind, cli, code, heading, select } from "../components/basics.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { STALE, query } from "../data/api.js";
import { identity, namespace } from "../data/session.js";
import { word } from "../lib/format.js";
import { retain } from "../lib/render.js";

const MAX_EVENTS = 1000;
/** @type {Record<string, Tone>} */
const TONES = { ok: "good", failed: "warn", denied: "bad" };

/** @param {AuditEvent} event */
const target = (event) => [event.namespace, event.target].filter(Boolean).join("/");

export function auditPage() {
  const state = retain("audit", () => ({ result: "" }));
  const result = `AUDIT_RESULT_${state.result.toUpperCase() || "UNSPECIFIED"}`;
  const { data, error } = query("AuditService/ListAuditEvents", {
    namespace: namespace(),
    result,
    newestFirst: true,
    pageSize: MAX_EVENTS,
    ...STALE,
  });
  return [
    heading("Audit", {
      about: `Who changed what: the newest ${MAX_EVENTS} events.`,
      tools: cli("audit", ...(state.result ? ["--result", state.result] : [])),
    }),
    listing(
      "Events",
      { data: data && (data.events ?? []), error },
      {
        key: (event) => event.sequence,
        search: (event) => [event.user, event.action, target(event), event.detail, event.message, event.source],
        none: empty(
          "No events",
          identity().data?.credential === "none" && "A cluster without TLS has no users and keeps no audit log.",
        ),
        tools: select("Result", bind(state, "result"), [
          ["", "All results"],
          ["ok", "Succeeded"],
          ["failed", "Failed"],
          ["denied", "Denied"],
        ]),
        columns: [
          ["Time", (event) => ago(event.time)],
          ["User", (event) => event.user],
          ["Action", (event) => event.action],
          ["Target", target],
          ["Result", (event) => badge({ word: word(event.result), tone: TONES[word(event.result)] ?? "idle" })],
          ["Source", (event) => code(event.source?.replace(/:\d+$/, ""))],
          ["Detail", (event) => [event.detail, event.message].filter(Boolean).join(": ")],
        ],
      },
    ),
  ];
}
