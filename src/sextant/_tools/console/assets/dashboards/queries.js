// Runs a panel's queries against Prometheus.
import { prometheus } from "../api.js";
import { number } from "../ui/format.js";
import { parseInterval } from "./period.js";
import { interpolate, requirePrometheus, SCRAPE_SECONDS, seriesName, withTimes } from "./variables.js";

const CADVISOR_SCRAPE_SECONDS = 30;

/**
 * @typedef {object} Series
 * @property {string} refId The ID of its query.
 * @property {string} name
 * @property {Record<string, string>} labels
 * @property {number[][]} samples Times and values.
 * @typedef {{times: import("../ui/chart.js").Grid, refIds: string[], series: Series[]}} Data
 */

const MOST_STEPS = 360;

/** @param {Record<string, string>} labels @param {string} legend @param {string} expression */
function nameOf(labels, legend, expression) {
  const keys = Object.keys(labels);
  if (legend === "__auto" && keys.length === 1) return labels[keys[0]];
  const filled = legend.replace(/\{\{([^{}]+)\}\}/g, (_, key) =>
    Object.hasOwn(labels, key.trim()) ? labels[key.trim()] : "",
  );
  return (legend !== "__auto" && filled) || seriesName(labels) || expression;
}

/**
 * All of a panel's queries share one step, so that their series can be stacked.
 * @param {import("./variables.js").Scope} scope @param {import("./period.js").Period} period
 * @param {AbortSignal} signal @returns {Promise<Data>}
 */
export async function runQueries(panel, scope, period, signal) {
  const targets = (panel.targets ?? [])
    .map((target, place) => ({ ...target, refId: target.refId ?? String.fromCharCode(65 + place) }))
    .filter((target) => !target.hide);
  for (const { datasource } of [panel, ...targets]) requirePrometheus(datasource);
  if (targets.length && targets.every(({ expr }) => !expr)) throw new Error("Only PromQL queries are supported.");

  const seconds = (given) => parseInterval(interpolate(given, withTimes(scope, period), "raw"));
  const length = seconds(panel.timeFrom?.replace(/^now-/, "")) || period.end - period.start;
  const end = period.end - seconds(panel.timeShift);
  const intervals = targets.map((target) => seconds(target.interval || panel.interval) || SCRAPE_SECONDS);
  const step = Math.ceil(Math.max(length / Math.min(panel.maxDataPoints || MOST_STEPS, MOST_STEPS), ...intervals));
  const times = { start: end - Math.ceil(length / step) * step, end, step };

  async function run({ expr, refId, instant, range, interval, legendFormat }) {
    const scrape = /\bcontainer_/.test(expr) ? CADVISOR_SCRAPE_SECONDS : SCRAPE_SECONDS;
    const timed = withTimes(scope, { start: end - length, end }, step, seconds(interval) || scrape);
    const query = interpolate(expr, timed, "promql");
    const { resultType, result } = await (instant && !range
      ? prometheus("query", { query, time: end }, signal)
      : prometheus("query_range", { query, ...times }, signal));
    const found = resultType === "scalar" ? [{ metric: {}, value: result }] : result;
    return found.map(({ metric, value, values = value ? [value] : [] }) => ({
      refId,
      name: nameOf(metric, interpolate(legendFormat, scope), query),
      labels: metric,
      samples: values.map(([time, text]) => [time, number(text)]),
    }));
  }
  const asked = targets.filter(({ expr }) => expr);
  return { times, refIds: asked.map(({ refId }) => refId), series: (await Promise.all(asked.map(run))).flat() };
}
