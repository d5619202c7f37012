// Asks the managers what the loss of each machine would do.

import { STALE, query } from "./api.js";
import { namespace as selectedNamespace } from "./session.js";

/** A report costs a simulation for every machine, so it does not follow each change of the cluster. */
const INTERVAL_MS = 10_000;

/** @param {Named} stack */
export const checkStack = ({ namespace, name }) =>
  query("StackService/CheckStack", { namespace, name, ...STALE }, INTERVAL_MS);

export const checkCluster = () =>
  query("SchedulingService/CheckCluster", { namespace: selectedNamespace(), ...STALE }, INTERVAL_MS);
