// The bundled dashboard of a node, a workload, a pod or a container.
import { board } from "../dashboards/board.js";
import { BUNDLED, containerDashboard } from "../dashboards/bundled.js";
import { podPattern, podsOf } from "../pods.js";
import { element, quiet } from "../ui/dom.js";

/** @param {import("../views/object.js").Tab} tab */
export default async function metrics({ kind, object, query, signal }) {
  const { namespace, name } = object.metadata;
  const ofPods = object.isOfEngine ? containerDashboard : BUNDLED.workload;
  const dashboard =
    kind.id === "nodes" ? BUNDLED.node(name) : ofPods(namespace, podPattern(object, await podsOf(object, signal)));
  const toolbar = (_title, ...controls) =>
    element("div", { class: "row toolbar" }, quiet("Drag in a chart to zoom."), controls);
  return board(dashboard, { query, namespace: "", signal }, undefined, toolbar);
}
