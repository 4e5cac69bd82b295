// The parts of a log view: levels, folded tracebacks, and the histogram of records over time.
import { element, quiet, svg } from "./dom.js";
import { count, moment } from "./format.js";

export const LEVELS = ["trace", "debug", "info", "warn", "error", "fatal"]; // OTLP has four severity numbers for each, from 1
const COLOR_CODES = new RegExp(`${String.fromCharCode(27)}\\[[0-9;]*[A-Za-z]`, "g");
const EXCEPTION = /^(?: {2}\| |Caused by: )?[\w.$]*(?:Error|Exception)\b.*/gm;
const PYTHON_EXCEPTION = /(?<=^ .*\n)[A-Za-z_][\w.]*(?:: .*)?$/gm;

export const withoutColors = (/** @type {string} */ text) => text.replace(COLOR_CODES, "");
export const toneOf = (/** @type {number} */ severity) =>
  severity >= 17 ? "bad" : severity >= 13 ? "warn" : "neutral";
export const levelBadge = (/** @type {number} */ severity) =>
  element("b", { class: toneOf(severity) }, LEVELS[Math.floor((severity - 1) / 4)] ?? "");

/** A record in one line: its first, with the last exception of a traceback and the number of lines. */
export function folded(/** @type {string} */ body) {
  const [first, ...rest] = withoutColors(body).trimEnd().split("\n");
  if (!rest.length) return first;
  const exceptions = rest.join("\n").match(body.includes("most recent call last") ? PYTHON_EXCEPTION : EXCEPTION);
  return [
    element("span", { class: "fold" }, count(rest.length + 1, "line")),
    first,
    exceptions && [quiet(" … "), element("strong", {}, exceptions.at(-1))],
  ];
}

/**
 * Stacked bars of errors, warnings and other records. Each links to its part of the period.
 * @param {{step: number, buckets: any[]}} histogram @param {(end: number, seconds: number) => string} linkTo
 */
export function histogramChart({ step, buckets }, linkTo) {
  const highest = Math.max(1, ...buckets.map((bucket) => bucket.count));
  const width = 100 / Math.max(buckets.length, 20);
  const bar = (bucket, place) => {
    const part = (/** @type {string} */ kind, /** @type {number} */ records) => {
      const height = Math.max(2, (80 * records) / highest);
      const box = { x: `${place * width}%`, width: `${0.85 * width}%`, y: 96 - height, height };
      return records > 0 && svg("rect", { class: kind, ...box });
    };
    const counts = [count(bucket.count, "record"), count(bucket.errors, "error"), count(bucket.warnings, "warning")];
    return svg(
      "a",
      { href: linkTo(Math.round(bucket.time / 1e9) + step, step), tabindex: -1 },
      svg("title", {}, `${moment(bucket.time / 1e9)}: ${counts.join(", ")}`),
      part("other", bucket.count),
      part("warnings", bucket.errors + bucket.warnings),
      part("errors", bucket.errors),
    );
  };
  return element(
    "div",
    { class: "card histogram", "aria-hidden": "true" },
    svg(
      "svg",
      {},
      svg("line", { x1: 0, x2: "100%", y1: 96, y2: 96 }),
      buckets.map((bucket, place) => bucket.count > 0 && bar(bucket, place)),
      svg("text", { x: 0, y: 10 }, `up to ${count(highest, "record")} in ${step} s`),
      svg("text", { x: 0, y: 114 }, moment(buckets[0].time / 1e9)),
      svg(
        "text",
        { x: `${buckets.length * width}%`, y: 114, "text-anchor": "end" },
        buckets.length >= 8 && moment(buckets.at(-1).time / 1e9 + step),
      ),
    ),
  );
}
