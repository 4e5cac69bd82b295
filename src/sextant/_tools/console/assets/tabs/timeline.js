// A workload's rollouts, changes, events, usage, requests, logs and traces on one time axis.
import { kubernetes, prometheus, request, session, telemetry } from "../api.js";
import { changeList, changesOf, summaryOf } from "../changes.js";
import { problems } from "../findings.js";
import { pathTo } from "../kinds.js";
import { containersOf, podPattern, podsOf } from "../pods.js";
import { rolloutsOf } from "../rollouts.js";
import { here, navigate } from "../router.js";
import { Chart, fromMatrix, grid, MARGINS, onGrid } from "../ui/chart.js";
import { address, choice, element, link, poll, quiet, refill, show } from "../ui/dom.js";
import {
  bytes,
  duration,
  ERROR_COLOR,
  latency,
  millicores,
  moment,
  parseDuration,
  short,
  unixTime,
} from "../ui/format.js";
import { events, eventTime, ownerTree } from "./details.js";

const RANGES = ["5m", "15m", "1h", "6h", "1d"].map((range) => [range, `Last ${range}`]);
const perSecond = (/** @type {number} */ rate) => `${short(rate, 3)}/s`;

/** Marks on the time axis. Of those that would overlap, the first is drawn. @param {import("../ui/chart.js").Grid} times @param {any[]} items */
function marks({ start, end }, items) {
  const taken = [];
  const drawn = items.flatMap(({ time, title, tone, href, text }) => {
    const share = (time - start) / (end - start);
    if (!(share >= 0 && share <= 1) || taken.some((other) => Math.abs(other - share) < 26 / (innerWidth * 0.6)))
      return [];
    taken.push(share);
    const label = `${moment(time)}: ${title}`;
    return element(
      href ? "a" : "span",
      {
        href,
        role: !href && "img",
        class: tone,
        title: label,
        "aria-label": label,
        style: { left: `${100 * share}%` },
      },
      element("span", {}, text),
    );
  });
  return drawn.length
    ? element("div", { class: "marks", style: { margin: `0 ${MARGINS.right}px 0 ${MARGINS.left}px` } }, drawn)
    : quiet("None in this period.");
}

/** @param {import("../views/object.js").Tab} tab */
export default async function timeline(tab) {
  const { kind, object, query, signal } = tab;
  const { namespace, name } = object.metadata;
  const seconds = parseDuration(query.range ?? "15m");
  const gridNow = () => grid(Number(query.end) || Math.ceil(Date.now() / 1000), seconds, 120);
  let [times, pods] = [gridNow(), await podsOf(object, signal)];
  let requests = Promise.resolve(/** @type {any} */ ({}));
  const window = Math.max(90, 2 * times.step);
  const pattern = () => podPattern(object, pods);
  const selector = () => `namespace=${JSON.stringify(namespace)},pod=~${JSON.stringify(pattern())}`;
  const period = (end = times.end, length = seconds) => ({
    namespace,
    pods: pattern(),
    end: Math.ceil(end),
    lookback: `${length}s`,
  });
  const concerns = ({ involvedObject: { name: of = "" } }) => of === name || new RegExp(`^(${pattern()})$`).test(of);

  async function range(/** @type {string} */ expression, label = "", color = "") {
    if (session.obstacles.prometheus) return [];
    const { result } = await prometheus("query_range", { query: expression, ...times }, signal);
    return fromMatrix(result, times, (labels) => label || labels.pod).map((one) => (color ? { ...one, color } : one));
  }

  /** Rate, errors and latency from the mesh's metrics, or else from spans. */
  async function measureRequests() {
    // Istio's own labels name the workload even where a federating server has dropped those of the pod.
    const [quotedNamespace, quotedName] = [namespace, name].map((text) => JSON.stringify(text));
    const workload = `destination_workload_namespace=${quotedNamespace},destination_workload=${quotedName}`;
    const rate = (metric, more = "") =>
      [selector(), workload]
        .map((labels) => `rate(istio_${metric}{reporter="destination",${labels}${more}}[${window}s])`)
        .join(" or ");
    const total = await range(`sum(${rate("requests_total")})`, "requests").catch((error) => {
      if (session.obstacles.traces || error.name === "AbortError") throw error;
      return []; // the lanes of CPU and memory report the failure, and spans can stand in
    });
    if (total.length) {
      const quantile = (share) =>
        range(
          `histogram_quantile(${share}, sum by (le) (${rate("request_duration_milliseconds_bucket")})) / 1000`,
          `p${share * 100}`,
        );
      const errors = await range(
        `sum(${rate("requests_total", ',response_code=~"5..|0"')}) or 0 * sum(${rate("requests_total")})`,
        "errors",
        ERROR_COLOR,
      );
      return { total, errors, delays: (await Promise.all([0.5, 0.95].map(quantile))).flat() };
    }
    const { points = [] } = session.obstacles.traces
      ? {}
      : await telemetry("rates", { ...period(), step: times.step }, signal);
    const series = (label, key, scale, absent) => ({
      label,
      values: onGrid(
        times,
        points.map((one) => [one.time / 1e9, one[key] / scale]),
        absent,
      ),
    });
    if (!points.length) return {};
    return {
      total: [series("requests", "requests", times.step, 0)],
      errors: [{ ...series("errors", "errors", times.step, 0), color: ERROR_COLOR }],
      delays: ["p50", "p95"].map((key) => series(key, key, 1e9, null)),
    };
  }

  async function logLines() {
    const sinceTime = `${new Date(times.start * 1000).toISOString().slice(0, 19)}Z`;
    const read = (pod) =>
      request(
        address(`kubernetes${pathTo("pods", namespace, pod.metadata.name, "log")}`, {
          container: containersOf(pod)[0],
          timestamps: true,
          sinceTime,
          tailLines: 5000,
        }),
        { signal },
      ).then(
        (reply) => reply.text(),
        (error) => {
          if (error.code === 400 || error.code === 404) return ""; // the container has not started, or is gone
          throw error;
        },
      );
    const values = onGrid(times, [], 0).map(Number);
    for (const line of (await Promise.all(pods.slice(0, 10).map(read))).join("").split("\n")) {
      const place = Math.round((unixTime(line.split(" ", 1)[0]) - times.start) / times.step);
      if (place in values) values[place]++;
    }
    return [{ label: "lines", values, color: "#7f8ba3" }];
  }

  async function traces() {
    if (session.obstacles.traces) return quiet(session.obstacles.traces);
    const answers = await Promise.all(
      [true, false].map((errors) => telemetry("traces", { ...period(), errors }, signal)),
    );
    return marks(
      times,
      answers
        .flatMap((answer) => answer.traces)
        .map((one) => ({
          time: one.time / 1e9,
          title: `${one.name}, ${latency(one.duration / 1e9)}`,
          tone: one.errors ? "bad" : "",
          href: address("/trace", { trace_id: one.trace_id }),
        })),
    );
  }

  async function eventMarks() {
    const own = (await kubernetes(pathTo("events", namespace), { signal })).items.filter(concerns);
    own.sort((a, b) => Number(b.type === "Warning") - Number(a.type === "Warning"));
    return marks(
      times,
      own.map((one) => ({
        time: unixTime(eventTime(one)),
        title: `${one.reason}: ${one.message}`,
        tone: one.type === "Warning" ? "warn" : "neutral",
      })),
    );
  }

  const edits = element("section", { class: "card changes", "aria-label": "Changes", hidden: true });
  let listed = "";
  async function changeMarks() {
    const history = await changesOf(kind.kind, object, { ...times, end: times.end + times.step }, signal);
    const { changes = [], gaps = [] } = history ?? {};
    const identities = [...changes, ...gaps].map((one) => one.id ?? one.end).join();
    if (identities !== listed) refill(edits, changeList({ changes, gaps })); // else what was unfolded stays so
    [listed, edits.hidden] = [identities, !identities];
    if (!history) return quiet("This API server keeps no history of changes.");
    return marks(
      times,
      changes.map((one) => ({ time: Math.min(unixTime(one.time), times.end), title: summaryOf(one), text: "Δ" })),
    );
  }

  const rollouts = async () =>
    marks(
      times,
      (await rolloutsOf(object, signal)).map((one) => ({
        time: one.time,
        title: `revision ${one.number}, ${one.images}${one.isReturn ? " (a return to an earlier template, by this time)" : ""}`,
        text: `#${one.number}`,
      })),
    );
  const zoom = (start, end) => navigate(here({ range: duration(Math.max(30, end - start)), end: Math.ceil(end) }));
  const toTraces = (errors) =>
    session.obstacles.traces
      ? undefined
      : (time) => navigate(address("/traces", { ...period(time + 2 * times.step, window + 4 * times.step), errors }));
  const toLogs = (time) =>
    navigate(here({ tab: "logs", from: Math.floor(time - times.step), to: Math.ceil(time + times.step) }));

  /** @param {string} title @param {import("../ui/chart.js").Options} options @param {() => Promise<any>} load @param {string} none */
  function plotted(title, options, load, none) {
    const chart = new Chart({
      title,
      height: 68,
      legend: "none",
      hideTimes: true,
      min: 0,
      sync: "timeline",
      zoom,
      ...options,
    });
    return {
      title,
      load: () => load().then((series) => (series?.length ? chart.set(times, series).node : quiet(none))),
    };
  }
  const noSamples = session.obstacles.prometheus || "No samples in this period.";
  const noRequests = "No requests are known. They come from the mesh or from traces.";
  const lanes = [
    { title: "Rollouts", load: rollouts },
    { title: "Changes", load: changeMarks },
    { title: "Events", load: eventMarks },
    plotted(
      "CPU",
      { format: millicores },
      () => range(`sum by (pod) (rate(container_cpu_usage_seconds_total{container!="",${selector()}}[${window}s]))`),
      noSamples,
    ),
    plotted(
      "Memory",
      { format: bytes },
      () => range(`sum by (pod) (container_memory_working_set_bytes{container!="",${selector()}})`),
      noSamples,
    ),
    plotted("Requests", { format: perSecond, pick: toTraces(false) }, async () => (await requests).total, noRequests),
    plotted("Errors", { format: perSecond, pick: toTraces(true) }, async () => (await requests).errors, noRequests),
    plotted("Latency", { format: latency, pick: toTraces(false) }, async () => (await requests).delays, noRequests),
    { title: "Traces", load: traces },
    plotted("Logs", { bars: true, hideTimes: false, height: 90, pick: toLogs }, logLines, ""),
  ].map((lane) => ({ ...lane, node: element("div", { class: "lane", "data-lane": lane.title }) }));

  poll(15, signal, async () => {
    [times, pods] = [gridNow(), await podsOf(object, signal).catch(() => pods)];
    requests = measureRequests();
    await Promise.all(lanes.map(({ node, load }) => show(node, load, refill)));
  });
  const all = (text, errors) =>
    !session.obstacles.traces && link(address("/traces", { ...period(), end: query.end, errors }), text);
  const hints = {
    Errors: all("Failed traces", true),
    Requests: all("All traces", false),
    Latency: quiet("p50 and p95"),
  };
  return [
    problems({ namespace, kind: kind.kind, group: kind.group, name }, signal),
    element(
      "div",
      { class: "row toolbar" },
      quiet("Click a spike for its traces or logs. Drag to zoom."),
      query.end && link(here({ end: "", range: "" }), "Back to now"),
      choice("Period", RANGES, query.range ?? "15m", (chosen) => navigate(here({ range: chosen, end: "" }))),
    ),
    element(
      "section",
      { class: "card timeline", "aria-label": "Timeline" },
      lanes.map(({ title, node }) => [
        element("div", { class: "caption" }, element("h3", {}, title), hints[title]),
        node,
      ]),
    ),
    edits,
    ownerTree(tab),
    events(namespace, "", signal, concerns),
  ];
}
