// What the loss of each machine or zone would do to all jobs.

import { cli, heading, jobLink } from "../components/basics.js";
import { survivalCards } from "../components/survival.js";
import { namespace as selectedNamespace } from "../data/session.js";
import { checkCluster } from "../data/survival.js";

export function survivalPage() {
  const flags = selectedNamespace() ? ["-n", selectedNamespace()] : [];
  return [
    heading("Survival", {
      about: "Which services stop if a machine or zone dies now, for how long, and which writes are lost.",
    }),
    survivalCards(
      checkCluster(),
      ({ namespace, job }) => jobLink({ namespace, name: job }),
      cli("cluster", "check", ...flags),
    ),
  ];
}
