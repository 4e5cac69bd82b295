// The bundled dashboard of a node, a workload or a pod.
import { board } from "../dashboards/board.js";
import { BUNDLED } from "../dashboards/bundled.js";
import { chartedPods, podsOf } from "../pods.js";
import { element, quiet } from "../ui/dom.js";

/** @param {import("../views/object.js").Tab} tab */
export default async function metrics({ kind, object, query, signal }) {
  const { namespace, name } = object.metadata;
  const dashboard =
    kind.id === "nodes"
      ? BUNDLED.node(name)
      : BUNDLED.workload(namespace, await chartedPods(object, await podsOf(object, signal)));
  const toolbar = (_title, ...controls) =>
    element("div", { class: "row toolbar" }, quiet("Drag in a chart to zoom."), controls);
  return board(dashboard, { query, namespace: "", signal }, undefined, toolbar);
}
