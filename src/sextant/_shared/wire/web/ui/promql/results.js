// The answer to an instant query as a table, and a query's tree with what each node returns.

import { code, disclosure, element, problem, quiet, table, value } from "../dom.js";
import { duration, number, short } from "../format.js";
import { labels, queryLink } from "./labels.js";

function histogram({ count, sum, buckets = [] }) {
  const max = Math.max(...buckets.map((bucket) => number(bucket[3])));
  return disclosure(`count ${count}, sum ${sum}`, () =>
    table(["Bucket", "", "Count"], buckets, ([rule, low, high, inside]) => [
      `${"([(["[rule]}${short(number(low))}, ${short(number(high))}${"]))]"[rule]}`,
      element("meter", { value: inside, max }),
      value(inside),
    ]),
  );
}

function samples(series) {
  if (series.value) return series.value[1];
  if (series.histogram) return histogram(series.histogram[1]);
  return [
    (series.values ?? []).map(([time, text]) => `${text} @${time}`).join("\n"),
    series.histograms?.map(([time, one]) => [histogram(one), `@${time}`]),
  ];
}

export function resultTable({ resultType, result }) {
  if (resultType === "scalar" || resultType === "string")
    return table(["Type", "Value"], [[resultType, value(result[1])]]);
  return table(["Series", "Value"], result, (series) => [labels(series.metric), value(samples(series))]);
}

const flattened = (node, depth = 0) => [
  { ...node, depth },
  ...node.children.flatMap((child) => flattened(child, depth + 1)),
];

export function explanation(tree) {
  return table(
    ["Expression", "Labels (distinct values)", "Series", "Samples read", "Time"],
    flattened(tree),
    (node) => [
      element(
        "div",
        { class: "node", style: { marginLeft: `${node.depth * 1.2}rem` } },
        queryLink(node.expr),
        " ",
        quiet(node.type),
        problem(node.error),
      ),
      code(
        Object.entries(node.labels ?? {})
          .map(([name, count]) => `${name} (${count})`)
          .join(", "),
      ),
      value(node.series),
      value(node.samples),
      value(!node.error && duration(node.seconds)),
    ],
  );
}
