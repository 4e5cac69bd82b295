// The projects of `dev` and `compose`, and which of them an object belongs to.
import { json } from "./api.js";
import { here, navigate } from "./router.js";
import { address, choice } from "./ui/dom.js";

/** @param {string} namespace @param {AbortSignal} signal @returns {Promise<{projects: any[], forbidden: string[]}>} */
export const projectsOf = (namespace, signal) => json(address("projects", { namespace }), { signal });

/** @returns {string} */
export const projectOf = ({ metadata }) => metadata.labels?.["sextant.dev/project"] ?? "";

/** The objects of the `chosen` project, or all. @param {any[]} objects */
export const inProject = (objects, chosen = "") =>
  chosen ? objects.filter((one) => projectOf(one) === chosen) : objects;

/** A filter, if there is anything to choose. @param {string[]} names With "" for what belongs to no project. */
export function projectChoice(names, chosen = "") {
  const distinct = [...new Set(names)].sort();
  const options = [["", "All projects"], ...distinct.filter(Boolean).map((name) => [name])];
  return (
    (distinct.length > 1 || chosen) && choice("Project", options, chosen, (project) => navigate(here({ project })))
  );
}
