// Trace search: a form, durations over time, and the matching traces.
import { address, ask } from "./api.js";
import { chip, empty, errorBadge, html, svg, table } from "./elements.js";
import { form, input, limit, lookback, select } from "./form.js";
import { count, duration, percent, time } from "./format.js";

const link = ({ trace_id }) => address("trace", { trace_id });

function scatterPlot(traces, longest) {
  const [first, last] = [traces.at(-1).time, traces[0].time];
  const y = (share) => 115 - 100 * share;
  const grid = [0, 0.5, 1].map((share) => [
    svg("line", { x1: 64, x2: "100%", y1: y(share), y2: y(share) }),
    svg("text", { x: 56, y: y(share) + 4, "text-anchor": "end" }, duration(longest * share)),
  ]);
  const dots = traces.map((trace) => svg("a", { href: link(trace), tabindex: -1 }, svg("circle", {
    class: trace.errors > 0 && "failed", r: 5, cy: y(trace.duration / (longest || 1)),
    cx: `${8 + 90 * (trace.time - first) / (last - first || 1)}%`,
  }, svg("title", {}, `${trace.name}: ${duration(trace.duration)}`))));
  return html("div", { class: "card scatter" }, svg("svg", { "aria-label": "Duration by start time" }, grid, dots,
    svg("text", { x: 64, y: 138 }, time(first)), svg("text", { x: "100%", y: 138, "text-anchor": "end" }, time(last))));
}

export async function tracesPage(main, query) {
  const { services, operations } = await ask("services", { service: query.service ?? "" });
  main.append(form(
    input(query, "q", "Search", "Words, key=value or a trace ID"),
    select(query, "service", "Service", services), select(query, "operation", "Operation", operations),
    select(query, "errors", "Status", [["true", "Errors"]]), input(query, "min_duration", "Min duration", "100ms"),
    lookback(query), limit(query)));
  const { traces } = await ask("traces", query);
  if (!traces.length) return main.append(empty("No traces found", "Widen the search, or send spans to the collector's OTLP receiver."));
  const longest = Math.max(...traces.map((trace) => trace.duration));
  main.append(scatterPlot(traces, longest), html("h1", {}, count(traces.length, "trace")),
    table(["Trace", "Services", "Spans", "Duration", "Started"], traces.map((trace) => [
      [html("a", { href: link(trace) }, trace.name || "(unnamed)"), errorBadge(trace.errors)],
      trace.services.map(chip),
      String(trace.spans),
      html("div", { class: "meter" }, duration(trace.duration), html("i", { style: { width: percent(trace.duration, longest) } })),
      html("time", {}, time(trace.time)),
    ])));
}
