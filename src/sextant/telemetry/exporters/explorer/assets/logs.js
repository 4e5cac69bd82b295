// Log search.
import { address, ask } from "./api.js";
import { chip, empty, expandable, html, properties } from "./elements.js";
import { form, input, limit, lookback, select } from "./form.js";
import { count, time } from "./format.js";

// OTLP has four severity numbers for each level, from 1.
const LEVELS = ["trace", "debug", "info", "warn", "error", "fatal"];

function logRow(record) {
  const level = LEVELS[Math.floor((record.severity - 1) / 4)] ?? "";
  return expandable("log", [
    html("time", {}, time(record.time)), html("b", { class: level }, level), chip(record.service), html("code", {}, record.body),
    record.trace_id && html("a", { href: address("trace", { trace_id: record.trace_id }) }, "trace"),
  ], () => [properties("Attributes", record.attributes), properties("Resource", record.resource)]);
}

export const logList = (records) => html("div", { class: "card flush" }, records.map(logRow));

export async function logsPage(main, query) {
  const { services } = await ask("services", {});
  main.append(form(
    input(query, "q", "Search", "Words, key=value or a trace ID"), select(query, "service", "Service", services),
    select(query, "severity", "Severity", LEVELS.map((level, index) => [String(4 * index + 1), `${level} and above`])),
    lookback(query), limit(query)));
  const { logs } = await ask("logs", query);
  if (!logs.length) return main.append(empty("No logs found", "Widen the search, or send logs to the collector's OTLP receiver."));
  main.append(html("h1", {}, `${count(logs.length, "record")}, newest first`), logList(logs));
}
