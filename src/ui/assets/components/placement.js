// Why a task is on its node, or has none.

import { STALE, query } from "../data/api.js";
import { h } from "../lib/dom.js";
import { retain } from "../lib/render.js";
import { badge, card, cli, muted, nodeLink } from "./basics.js";
import { loaded } from "./states.js";
import { table } from "./table.js";

/** A request ranks every node, so it is not repeated for each change of the cluster. */
const REFRESH_MS = 5000;

/** @param {Responses["SchedulingService/ExplainTask"]} explanation */
const ranking = ({ summary, nodes }) => [
  h("p.padded", {}, `The task ${summary}`),
  nodes &&
    table("Ranking", nodes, [
      ["Node", (one) => h("span.nowrap", {}, nodeLink(one.node), " ", one.current && muted("current"))],
      ["Rank", (one) => one.rank ?? badge({ word: "excluded", tone: "idle" })],
      ["Why", (one) => one.reason],
      ["Scores", (one) => one.scores?.map((score) => score.detail).join("; ")],
    ]),
];

/** Open from the start for a task that cannot be placed. @param {Task} task */
export function placementCard({ id, placementFailure }) {
  const state = retain(["placement", id], () => ({ open: false }));
  if (!state.open && !placementFailure)
    return card("Placement", "", h("button.button", { onclick: () => (state.open = true) }, "Explain"));
  const explanation = query("SchedulingService/ExplainTask", { task: id, ...STALE }, REFRESH_MS);
  return card("Placement", loaded(explanation, ranking), cli("task", "explain", id));
}
