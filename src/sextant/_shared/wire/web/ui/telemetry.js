// The views of traces and log records, for the telemetry pages and the console.
import {
  address,
  disclosure,
  element,
  empty,
  heading,
  link,
  pairs,
  problem,
  quiet,
  row,
  state,
  svg,
  table,
  value,
} from "./dom.js";
import { colorOf, count, instant, latency, moment } from "./format.js";
import { folded, histogramChart, LEVELS, levelBadge, toneOf, withoutColors } from "./logs.js";
import { depthFirst, failureOf, requestOf, statementOf, statusCodeOf } from "./spans.js";

/**
 * @typedef {(path: string, parameters: Record<string, any>) => Promise<any>} Ask Calls the explorer's API.
 * @typedef {Record<string, string>} Query
 */

const LOOKBACKS = [
  ["5m", "Last 5 minutes"],
  ["1h", "Last hour"],
  ["6h", "Last 6 hours"],
  ["24h", "Last 24 hours"],
];

const duration = (/** @type {number} */ nanoseconds) => latency(nanoseconds / 1e9);
const time = (/** @type {number} */ nanoseconds) =>
  `${moment(nanoseconds / 1e9)}${instant(nanoseconds / 1e9).slice(8)}`;
const share = (/** @type {number} */ part, /** @type {number} */ whole) => `${(100 * part) / (whole || 1)}%`;
const traceLink = ({ trace_id }) => address("trace", { trace_id });
const errorBadge = (/** @type {number} */ errors) => errors > 0 && state(count(errors, "error"), "bad");
export const chip = (/** @type {string} */ service) =>
  element("span", { class: "chip" }, element("i", { class: "mark", style: { background: colorOf(service) } }), service);

/** @param {Query} query @param {string} name @param {string} label @param {any[]} choices */
function select(query, name, label, choices, unset = "All") {
  const chosen = query[name] ?? "";
  const options = new Map(
    [["", unset], ...choices.map((one) => (Array.isArray(one) ? one : [one, one]))].map(([key, text]) => [key, text]),
  );
  if (!options.has(chosen)) options.set(chosen, chosen);
  function onchange({ target: { form } }) {
    if (name === "service" && form.operation) form.operation.value = "";
    form.requestSubmit();
  }
  return element(
    "label",
    {},
    label,
    element(
      "select",
      { name, onchange },
      [...options].map(([key, text]) => element("option", { value: key, selected: key === chosen }, text)),
    ),
  );
}

const input = (query, name, label, placeholder) =>
  element(
    "label",
    { class: name === "query" && "wide" },
    label,
    element("input", { name, placeholder, value: query[name], size: 9 }),
  );

/** The search box. Older links have `q`, which knows no operators. @param {Query} query @param {string} examples */
const queryInput = (query, examples) => input({ query: query.query ?? query.q }, "query", "Search", examples);

/** Awaits the names for a form and a search's answers. A refused search leaves the form, to correct it in. */
async function searched(/** @type {Promise<any>} */ names, /** @type {Promise<any[]>} */ answers) {
  const outcome = answers.then(
    (all) => [all, ""],
    (error) => [[], error.message],
  );
  return [await names, ...(await outcome)];
}

/** A search form. It keeps the pods and the end that a link has chosen. @param {Query} query @param {any[]} fields */
export function searchForm(query, ...fields) {
  const kept = ["namespace", "pods", "end"].filter((name) => query[name]);
  const scope = [
    query.namespace && `${query.pods ? "a workload" : "pods"} in ${query.namespace}`,
    query.end && `the time before ${moment(Number(query.end))}`,
  ];
  return [
    element(
      "form",
      { class: "card search", role: "search" },
      fields,
      select(query, "lookback", "Time", LOOKBACKS),
      kept.map((name) => element("input", { type: "hidden", name, value: query[name] })),
      element("button", { class: "main" }, "Search"),
    ),
    kept.length > 0 &&
      element(
        "p",
        { class: "facts" },
        `Limited to ${scope.filter(Boolean).join(" and ")}. `,
        link(location.pathname, "Search everything"),
      ),
  ];
}

function scatterPlot(traces, /** @type {number} */ longest) {
  const [first, last] = [traces.at(-1).time, traces[0].time];
  const y = (/** @type {number} */ part) => 115 - 100 * part;
  const lines = [0, 0.5, 1].map((part) => [
    svg("line", { x1: 64, x2: "100%", y1: y(part), y2: y(part) }),
    svg("text", { x: 56, y: y(part) + 4, "text-anchor": "end" }, duration(longest * part)),
  ]);
  const dots = traces.map((trace) =>
    svg(
      "a",
      { href: traceLink(trace), tabindex: -1 },
      svg(
        "circle",
        {
          class: trace.errors > 0 && "failed",
          r: 5,
          cy: y(trace.duration / (longest || 1)),
          cx: `${8 + (90 * (trace.time - first)) / (last - first || 1)}%`,
        },
        svg("title", {}, `${trace.name}: ${duration(trace.duration)}`),
      ),
    ),
  );
  return element(
    "div",
    { class: "card scatter", "aria-hidden": "true" },
    svg(
      "svg",
      {},
      lines,
      dots,
      svg("text", { x: 64, y: 138 }, time(first)),
      svg("text", { x: "100%", y: 138, "text-anchor": "end" }, time(last)),
    ),
  );
}

/** @param {Ask} ask @param {Query} query @param {import("./dom.js").Content} [moreFields] */
export async function tracesPage(ask, query, moreFields = undefined) {
  const [{ services, operations }, [answer], mistake] = await searched(
    ask("services", { service: query.service }),
    Promise.all([ask("traces", { ...query, requests_first: "true" })]),
  );
  const form = searchForm(
    query,
    queryInput(query, "checkout status>=500, duration>1s, or a trace ID"),
    select(query, "service", "Service", services),
    select(query, "operation", "Operation", operations),
    select(query, "errors", "Status", [["true", "Errors"]]),
    input(query, "min_duration", "Min duration", "100ms"),
    select(query, "limit", "Limit", ["500", "1000"], "100"),
    moreFields,
  );
  if (mistake) return [heading("Traces"), form, problem(mistake)];
  const { traces } = answer;
  if (!traces.length)
    return [
      heading("Traces"),
      form,
      empty("No traces found", "Widen the search, or send spans to the collector's OTLP receiver."),
    ];
  const longest = Math.max(...traces.map((trace) => trace.duration));
  const cells = (trace) => [
    row(link(traceLink(trace), trace.name || "(unnamed)"), errorBadge(trace.errors)),
    trace.services.map(chip),
    trace.spans,
    element(
      "div",
      { class: "meter" },
      duration(trace.duration),
      element("i", { style: { width: share(trace.duration, longest) } }),
    ),
    element("time", {}, time(trace.time)),
  ];
  return [
    heading(count(traces.length, "trace")),
    form,
    scatterPlot(traces, longest),
    element("div", { class: "card" }, table(["Trace", "Services", "Spans", "Duration", "Started"], traces, cells)),
  ];
}

/** Values of several lines, such as tracebacks, get the whole width. @param {string} title @param {Record<string, any>} values */
function properties(title, values, isWide = false) {
  const isLong = ([, text]) => typeof text === "string" && text.includes("\n");
  const long = Object.entries(values).filter(isLong);
  const rest = Object.fromEntries(Object.entries(values).filter((entry) => !isLong(entry)));
  return element(
    "section",
    { class: (isWide || long.length > 0) && "wide" },
    element("h3", {}, title),
    pairs(rest, "mono"),
    long.map(([key, text]) => [element("code", { class: "quiet" }, key), element("pre", {}, text)]),
  );
}

/** @param {any} record @param {(record: any) => any} linksOf */
function logRow(record, linksOf) {
  const pod = record.resource["k8s.pod.name"];
  return disclosure(
    [
      element("time", {}, time(record.time)),
      levelBadge(record.severity),
      element("span", { title: pod }, chip(record.service)),
      element("code", {}, folded(record.body)),
    ],
    () => [
      element("section", { class: "wide" }, element("pre", {}, withoutColors(record.body))),
      element(
        "div",
        { class: "row wide" },
        record.trace_id && element("a", { class: "button", href: traceLink(record) }, "Open its trace"),
        linksOf(record),
        quiet(record.stream ? `Printed by ${pod}` : "Sent by OTLP"),
      ),
      Object.keys(record.attributes).length > 0 && properties("Attributes", asTexts(record.attributes)),
      properties("Resource", record.resource),
    ],
    { class: `log ${toneOf(record.severity)}-record` },
  );
}

const asTexts = (/** @type {Record<string, any>} */ values) =>
  Object.fromEntries(
    Object.entries(values).map(([key, one]) => [key, typeof one === "string" ? one : JSON.stringify(one)]),
  );

export const logList = (records, linksOf = (_record) => undefined) =>
  element(
    "div",
    { class: "card flush" },
    records.map((record) => logRow(record, linksOf)),
  );

/** @param {{patterns: any[], sampled: number}} answer @param {number} total @param {(changes: any) => string} here */
function patternTable({ patterns, sampled }, total, here) {
  const cells = (group) => [
    value(group.count.toLocaleString()),
    levelBadge(group.severity),
    chip(group.service),
    link(here({ view: "", service: group.service, query: group.query }), element("code", {}, group.pattern)),
    element("time", {}, moment(group.last / 1e9)),
  ];
  return element(
    "div",
    { class: "card patterns" },
    sampled < total && element("p", { class: "facts" }, `Among the newest ${count(sampled, "record")}.`),
    table(["Records", "Level", "Service", "Pattern", "Last seen"], patterns, cells),
  );
}

/** @param {Ask} ask @param {Query} query @param {(record: any) => any} [linksOf] */
export async function logsPage(ask, { view, ...query }, linksOf = undefined) {
  const here = (changes) => address(location.pathname, { ...query, view, ...changes });
  const [{ services }, [histogram, answer], mistake] = await searched(
    ask("services", {}),
    Promise.all([ask("histogram", query), ask(view === "patterns" ? "patterns" : "logs", query)]),
  );
  const form = searchForm(
    query,
    queryInput(query, 'timeout OR "no such table", status>=500, -pod:db-*'),
    select(query, "service", "Service", services),
    select(
      query,
      "severity",
      "Severity",
      LEVELS.map((level, place) => [String(4 * place + 1), `${level} and above`]),
    ),
    select(query, "limit", "Limit", ["500", "1000"], "100"),
    view && element("input", { type: "hidden", name: "view", value: view }),
  );
  if (mistake) return [heading("Log records"), form, problem(mistake)];
  const shown = answer.logs ?? answer.patterns;
  if (!shown.length)
    return [
      heading("Log records"),
      form,
      empty("No logs found", "Widen the search, or send logs to the collector's OTLP receiver."),
    ];
  const total = Math.max(
    answer.logs?.length ?? 0,
    histogram.buckets.reduce((sum, bucket) => sum + bucket.count, 0),
  );
  const tab = (name, text) =>
    element("a", { href: here({ view: name }), "aria-current": name === (view ?? "") && "page" }, text);
  return [
    heading(count(total, "record")),
    form,
    histogramChart(histogram, (end, seconds) => here({ end, lookback: `${seconds}s` })),
    element(
      "nav",
      { class: "tabs", "aria-label": "Views of the records" },
      tab("", answer.logs?.length < total ? `Newest ${shown.length}` : "Newest first"),
      tab("patterns", "Similar lines"),
    ),
    answer.logs ? logList(shown, linksOf) : patternTable(answer, total, here),
  ];
}

function spanDetails(span, linksOf) {
  const { kind, scope, message, events, links } = span.details;
  return [
    linksOf(span),
    events.map((event) =>
      properties(`Event at +${duration(span.offset + event.offset)}: ${event.name}`, event.attributes, true),
    ),
    properties("Span", {
      name: span.name,
      id: span.span_id,
      kind,
      start: `+${duration(span.offset)}`,
      scope: scope || undefined,
      status: message || undefined,
    }),
    properties("Attributes", span.attributes),
    properties("Resource", span.resource),
    links.map((trace_id) => properties("Link", { trace: link(traceLink({ trace_id }), trace_id) })),
  ];
}

/** What has failed in a trace. @param {NonNullable<ReturnType<typeof failureOf>>} failure @param {any} root */
function failureCard({ span, message, statement, stackTrace }, root, linksOf) {
  const [request, code] = [requestOf(root), statusCodeOf(root)];
  const [headline, ...rest] = message.split("\n");
  return element(
    "section",
    { class: "card failure", "aria-label": "Error" },
    element("h2", {}, headline),
    pairs({
      Details: rest.length > 0 && element("pre", { class: "continued", tabindex: 0 }, rest.join("\n")),
      Request: request && [request, code && quiet(` answered ${code}`)],
      "Failed in": [chip(span.service), span.name],
      Statement: statement && element("pre", {}, statement),
      "Stack trace":
        stackTrace &&
        disclosure(count(stackTrace.trimEnd().split("\n").length, "line"), () => element("pre", {}, stackTrace)),
      Pod: linksOf(span),
    }),
  );
}

/**
 * One trace: its error, its waterfall and its log records. `moreOf` returns what follows them.
 * @param {Ask} ask @param {Query} query @param {(span: any) => any} linksOf @param {(spans: any[]) => any} moreOf
 */
export async function tracePage(ask, { trace_id = "" }, linksOf = () => undefined, moreOf = () => undefined) {
  const [{ spans, total }, { logs }] = await Promise.all([
    ask("trace", { trace_id }),
    ask("logs", { trace_id, limit: 1000 }),
  ]);
  if (!total) return empty("Trace not found", `Trace ${trace_id} has not arrived yet, or has been evicted.`);
  const tree = [...depthFirst(spans)];
  const failure = failureOf(spans);
  const length = Math.max(...spans.map((span) => span.offset + span.duration));
  const facts = [
    time(spans[0].time),
    duration(length),
    count(new Set(spans.map((span) => span.service)).size, "service"),
    (spans.length < total ? `first ${spans.length} of ` : "") + count(total, "span"),
    trace_id,
  ];
  const spanRow = (/** @type {any[]} */ [span, depth]) =>
    disclosure(
      [
        element(
          "span",
          { title: statementOf(span) ?? span.name, style: { paddingLeft: `${Math.min(depth, 14) * 0.9}rem` } },
          chip(span.service),
          span.name,
          span.error ? state("error") : "",
          statementOf(span) && element("code", {}, statementOf(span)),
        ),
        element(
          "span",
          { class: "track" },
          element("i", {
            style: {
              left: share(span.offset, length),
              width: share(span.duration, length),
              background: colorOf(span.service),
            },
          }),
        ),
        element("time", {}, duration(span.duration)),
      ],
      () => spanDetails(span, linksOf),
      { class: span.error ? "span failed" : "span" },
    );
  const ticks = [0, 0.25, 0.5, 0.75].map((part) => element("span", {}, duration(length * part)));
  return [
    heading([tree[0][0].name, " ", errorBadge(spans.filter((span) => span.error).length)]),
    element("p", { class: "facts" }, facts.join(" · ")),
    failure && failureCard(failure, tree[0][0], linksOf),
    element(
      "div",
      { class: "card flush" },
      element(
        "div",
        { class: "axis" },
        "Service and operation",
        element("div", {}, ticks),
        element("time", {}, "Duration"),
      ),
      tree.map(spanRow),
    ),
    logs.length > 0 && [element("h2", {}, "Logs of this trace"), logList(logs.reverse())],
    await moreOf(spans),
  ];
}
