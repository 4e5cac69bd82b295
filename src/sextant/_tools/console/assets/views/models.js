// The models that the inference server serves, with each version's traffic and delay.
import { json, session } from "../api.js";
import { discover, kinds, linkTo, pathTo } from "../kinds.js";
import { objectStatus } from "../status.js";
import { card, element, empty, heading, poll, problem, refill, show, table, value } from "../ui/dom.js";
import { latency, short } from "../ui/format.js";
import { watch } from "../watch.js";

const SERVICES = "inferenceservices.serving.kserve.io";

/** The InferenceServices, live, with their messages. @param {string} namespace @param {AbortSignal} signal */
function inferenceServices(namespace, signal) {
  const content = element("div");
  const cells = ({ metadata, status }) => [
    linkTo({ ...metadata, kind: "InferenceService" }, metadata.name),
    metadata.namespace,
    objectStatus("InferenceService", { metadata, status }),
    status?.conditions?.find((one) => one.type === "Ready")?.message,
  ];
  watch(pathTo(SERVICES, namespace), { signal }, ({ items, error }) => {
    const head = ["Name", "Namespace", "Status", "Message"];
    refill(content, problem(error) || (items.length > 0 && card("InferenceServices", table(head, items, cells))));
  });
  return content;
}

/** @param {import("../router.js").View} view */
export default async function models({ namespace, signal }) {
  await discover();
  const services = kinds.has(SERVICES) && inferenceServices(namespace, signal);
  if (session.obstacles.models) {
    const advice = services ? "" : ' "sextant up --with inference" serves models.';
    return [heading("Models"), empty("No traffic to show", `${session.obstacles.models}.${advice}`), services];
  }
  const cells = (one) => [
    one.model,
    one.version,
    ...[
      `${one.share}%`,
      `${short(one.rate, 3)}/s`,
      ...[one.p50, one.p99].map((delay) => (delay === null ? "–" : latency(delay))),
      one.served,
      one.dropped,
      one.failed,
    ].map((text) => value(text)),
  ];
  async function load() {
    const { versions, problems } = await json("models/figures", { signal });
    const head = [
      "Model",
      "Version",
      "Traffic",
      "Rate",
      "Median delay",
      "99th percentile",
      "Served",
      "Dropped",
      "Failed",
    ];
    return [
      Object.entries(problems).map(([model, text]) => problem(`${model}: ${text}`)),
      versions.length
        ? card("", table(head, versions, cells))
        : empty("No model is served", "Apply an InferenceService, and it appears here."),
    ];
  }
  const content = element("div");
  poll(2, signal, () => show(content, load, refill));
  return [heading("Models"), content, services];
}
