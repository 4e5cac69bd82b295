// The operations whose requests have failed lately, each with the error of its latest failure.
import { ifAbsent, telemetry } from "./api.js";
import { address, card, element, link, poll, quiet, refill, show, table, value } from "./ui/dom.js";
import { duration, shortened } from "./ui/format.js";
import { failureOf, requestOf } from "./ui/spans.js";
import { chip } from "./ui/telemetry.js";

const LOOKBACK = "15m";
const MOST_OPERATIONS = 5;

/** Without a route, an operation is named after its method alone. Its latest failed request then tells more. */
function latestPath(/** @type {string} */ name, attributes) {
  const request = requestOf({ attributes });
  return request?.startsWith(`${name} `) && quiet(` latest: ${shortened(request.slice(name.length + 1), 60)}`);
}

/** Shows nothing while no request fails. @param {string} namespace @param {AbortSignal} signal */
export function failedRequests(namespace, signal) {
  const search = { namespace, lookback: LOOKBACK, query: "kind:server OR kind:consumer" };
  async function withError(operation) {
    const { spans } = await telemetry("trace", { trace_id: operation.trace_id }, signal);
    return { ...operation, error: failureOf(spans)?.message.split("\n")[0] ?? "The trace has been evicted" };
  }
  const cells = ({ service, name, error, trace_id, failed, total, last, attributes }) => [
    [chip(service), name, latestPath(name, attributes)],
    element("td", { class: "error" }, link(address("/trace", { trace_id }), shortened(error, 200))),
    value(`${failed.toLocaleString()} of ${total.toLocaleString()}`),
    value(`${duration(Math.max(1, Date.now() / 1000 - last / 1e9), 1)} ago`),
  ];
  async function load() {
    const { failures } = await telemetry("failures", { ...search, limit: MOST_OPERATIONS }, signal).catch(
      ifAbsent({ failures: [] }),
    );
    if (!failures.length) return undefined;
    const operations = await Promise.all(failures.map(withError));
    const all = address("/traces", { namespace, lookback: LOOKBACK, errors: true });
    return card(
      ["Failed requests ", quiet(`in the last ${LOOKBACK}`)],
      table(["Request", "Latest error", "Failed", "Last"], operations, cells),
      element("p", {}, link(all, "All failed traces")),
    );
  }
  const content = element("div", { class: "failed-requests stacked" });
  poll(10, signal, () => show(content, load, refill));
  return content;
}
