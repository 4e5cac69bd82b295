// One trace: its spans as a tree on a time axis, and its logs.
import { address, ask } from "./api.js";
import { chip, empty, errorBadge, expandable, html, properties } from "./elements.js";
import { colour, count, duration, percent, time } from "./format.js";
import { logList } from "./logs.js";

// Yields every span once with its depth, even if its parent is missing or parents form a cycle.
function* depthFirst(spans) {
  const children = new Map(spans.map((span) => [span.span_id, []]));
  for (const span of spans) children.get(span.parent_id)?.unshift(span);
  const roots = spans.filter((span) => !children.has(span.parent_id));
  const stack = [...roots, ...spans].reverse().map((span) => [span, 0]);
  const seen = new Set();
  while (stack.length) {
    const [span, depth] = stack.pop();
    if (seen.has(span)) continue;
    seen.add(span);
    yield [span, depth];
    stack.push(...children.get(span.span_id).map((child) => [child, depth + 1]));
  }
}

function spanDetails(span) {
  const { kind, scope, message, events, links } = span.details;
  const facts = { name: span.name, id: span.span_id, kind, start: `+${duration(span.offset)}` };
  return [
    properties("Span", { ...facts, ...(scope && { scope }), ...(message && { status: message }) }),
    properties("Attributes", span.attributes),
    properties("Resource", span.resource),
    events.map((event) => properties(`Event at +${duration(span.offset + event.offset)}: ${event.name}`, event.attributes)),
    links.map((trace_id) => properties("Link", { trace: html("a", { href: address("trace", { trace_id }) }, trace_id) })),
  ];
}

function spanRow(span, depth, length) {
  const bar = { left: percent(span.offset, length), width: percent(span.duration, length), background: colour(span.service) };
  return expandable(span.error ? "span failed" : "span", [
    html("span", { class: "name", title: span.name, style: { paddingLeft: `${Math.min(depth, 14) * 0.9}rem` } },
      chip(span.service), span.name, span.error && html("span", { class: "badge" }, "error")),
    html("span", { class: "track" }, html("i", { style: bar })),
    html("time", {}, duration(span.duration)),
  ], () => spanDetails(span));
}

export async function waterfallPage(main, { trace_id = "" }) {
  const [{ spans, total }, { logs }] = await Promise.all([ask("trace", { trace_id }), ask("logs", { trace_id, limit: 1000 })]);
  if (!total) return main.append(empty("Trace not found", `Trace ${trace_id} has not arrived yet, or has been evicted.`));
  const tree = [...depthFirst(spans)];
  const length = Math.max(...spans.map((span) => span.offset + span.duration));
  const facts = [
    time(spans[0].time), duration(length), count(new Set(spans.map((span) => span.service)).size, "service"),
    (spans.length < total ? `first ${spans.length} of ` : "") + count(total, "span"), trace_id,
  ];
  const ticks = [0, 0.25, 0.5, 0.75].map((share) => html("span", {}, duration(length * share)));
  main.append(
    html("h1", {}, tree[0][0].name, errorBadge(spans.filter((span) => span.error).length)),
    html("p", { class: "facts" }, facts.join(" · ")),
    html("div", { class: "card flush" },
      html("div", { class: "axis" }, "Service and operation", html("div", {}, ticks), html("time", {}, "Duration")),
      tree.map(([span, depth]) => spanRow(span, depth, length))));
  if (logs.length) main.append(html("h2", {}, "Logs of this trace"), logList(logs.reverse()));
}
