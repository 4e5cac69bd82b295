// Where the series come from, and how the server is set up.

import { api } from "./api.js";
import { searchable } from "./elements.js";
import { card, code, element, heading, quiet, table, value } from "./ui/dom.js";
import { ago, bytes } from "./ui/format.js";
import { queryLink, quotedName } from "./ui/promql/labels.js";

function figures(values) {
  return element(
    "div",
    { class: "figures card" },
    Object.entries(values).map(([name, one]) =>
      element("div", {}, quiet(name), element("strong", {}, one.toLocaleString())),
    ),
  );
}

function ranking(title, unit, items, link, format = (count) => count.toLocaleString()) {
  return card(
    title,
    table(
      ["Name", "", unit],
      items,
      (one) => [link(one.name), element("meter", { value: one.value, max: items[0].value }), value(format(one.value))],
      10,
    ),
  );
}

export async function cardinality() {
  const found = await api("status/tsdb", { limit: 100 }),
    { numSeries, numLabelPairs } = found.headStats;
  const metric = (name) => queryLink(`{${JSON.stringify(name)}}`, code(name), "explain");
  const label = (name) =>
    queryLink(`sort_desc(count by (${quotedName(name)}) ({${quotedName(name)}!=""}))`, code(name));
  return [
    heading("Cardinality"),
    figures({ "Series in memory": numSeries, "Label pairs": numLabelPairs }),
    element(
      "div",
      { class: "columns" },
      ranking("Metrics with the most series", "Series", found.seriesCountByMetricName, metric),
      ranking("Labels with the most values", "Values", found.labelValueCountByLabelName, label),
      ranking("Label pairs with the most series", "Series", found.seriesCountByLabelValuePair, code),
      ranking("Labels with the most text", "Size", found.memoryInBytesByLabelName, label, bytes),
    ),
  ];
}

export async function status() {
  const [runtime, build, managers] = await Promise.all([
    api("status/runtimeinfo"),
    api("status/buildinfo"),
    api("alertmanagers"),
  ]);
  const active = managers.activeAlertmanagers.map((one) => element("div", {}, code(one.url)));
  return [
    heading("Status"),
    figures({
      Started: ago(runtime.startTime),
      "Configuration loaded": ago(runtime.lastConfigTime),
      Retention: runtime.storageRetention || "by size",
      "Prometheus API": build.version,
    }),
    card("Alertmanagers", active.length ? active : quiet("None: alerts are shown here and sent nowhere.")),
  ];
}

export async function config() {
  return card("Configuration", element("pre", {}, (await api("status/config")).yaml));
}

export async function flags() {
  const all = Object.entries(await api("status/flags"));
  return searchable("Flags", "", (matches) =>
    card(
      "",
      table(["Flag", "Value"], all.filter(matches), ([name, text]) => [code(`--${name}`), code(text)]),
    ),
  );
}
