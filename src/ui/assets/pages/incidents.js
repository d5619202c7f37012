// What went wrong and when: each incident with its effects.

import { ago, badge, cli, heading, muted } from "../components/basics.js";
import { empty } from "../components/states.js";
import { listing } from "../components/table.js";
import { STALE, query } from "../data/api.js";
import { h } from "../lib/dom.js";
import { duration } from "../lib/format.js";

/** @param {ClusterAlert} alert */
const subject = (alert) => [alert.namespace, alert.subject].filter(Boolean).join("/");

/** @param {Incident} incident */
const length = ({ alert, endTime }) =>
  endTime ? duration((Date.parse(endTime) - Date.parse(alert.startTime)) / 1000) : badge({ word: "open", tone: "bad" });

/** @param {Incident} incident */
const account = ({ alert, effects = [], omittedEffects }) => [
  h("div", {}, alert.message),
  effects.map((effect) => h("div", {}, muted(`${subject(effect)}: ${effect.message}`))),
  omittedEffects ? h("div", {}, muted(`and ${omittedEffects} more`)) : "",
];

export function incidentsPage() {
  const { data, error } = query("NotificationService/ListIncidents", STALE);
  return [
    heading("Incidents", {
      about: "What went wrong in all namespaces, newest first.",
      tools: cli("notify", "history"),
    }),
    listing(
      "Incidents",
      { data: data && (data.incidents ?? []), error },
      {
        key: ({ alert }) => `${alert.kind} ${subject(alert)} ${alert.startTime}`,
        search: ({ alert, effects = [] }) =>
          [alert, ...effects].flatMap((one) => [one.kind, subject(one), one.message]),
        none: empty("No incidents"),
        columns: [
          ["Began", ({ alert }) => ago(alert.startTime)],
          ["Lasted", length],
          ["Kind", ({ alert }) => h("span.nowrap", {}, alert.kind)],
          ["Subject", ({ alert }) => subject(alert)],
          ["What happened", account],
        ],
      },
    ),
  ];
}
