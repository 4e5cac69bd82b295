// Numbers, times and names as text, and back.

const UNITS = { y: 31536000, w: 604800, d: 86400, h: 3600, m: 60, s: 1 };
const SUFFIXES = {
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  k: 1e3,
  M: 1e6,
  G: 1e9,
  T: 1e12,
  Ki: 2 ** 10,
  Mi: 2 ** 20,
  Gi: 2 ** 30,
  Ti: 2 ** 40,
};
const CLOCK = new Intl.DateTimeFormat(undefined, {
  month: "short",
  day: "numeric",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
});

/** Parses a sample's value as Prometheus writes it. @param {string} text */
export const number = (text) => Number(text.replace("Inf", "Infinity"));
/** Parses a quantity as Kubernetes writes it, such as 250m or 2Gi. */
export const quantity = (text = "") => Number.parseFloat(text) * (SUFFIXES[text.replace(/^[\d.]+/, "")] ?? 1);
/** @param {number} amount @param {string} noun */
export const count = (amount, noun) => `${amount.toLocaleString()} ${noun}${amount === 1 ? "" : "s"}`;
/** @param {number} share */
export const percent = (share) => `${+(100 * share).toPrecision(3)}%`;
/** @param {number} cores */
export const millicores = (cores) => (cores >= 1 ? `${+cores.toFixed(2)}` : `${+(cores * 1000).toPrecision(3)}m`);
/** @param {string} text @param {number} length */
export const shortened = (text, length) => (text.length > length ? `${text.slice(0, length - 1)}…` : text);
/** @param {number} seconds A Unix time. */
export const moment = (seconds) => CLOCK.format(seconds * 1000);
/** The time of day with milliseconds. @param {number} seconds A Unix time. */
export const instant = (seconds) => localTime(seconds, 23).slice(11);
/** @param {string} text An RFC 3339 time. */
export const unixTime = (text) => Date.parse(text) / 1000;

/** A number with an SI prefix. @param {number} value */
export function short(value, digits = 4) {
  if (!Number.isFinite(value)) return String(value);
  const size = Math.abs(value);
  if (size && (size < 1e-4 || size >= 1e18)) return (+value.toPrecision(digits)).toExponential();
  const power = size < 1e4 ? 0 : Math.floor(Math.log10(size) / 3);
  return `${+(value / 1000 ** power).toPrecision(digits)}${["", "k", "M", "G", "T", "P"][power]}`;
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(Math.abs(value), 1)) / 10));
  return `${+(value / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** A duration as Prometheus writes it, such as 1h30m. @param {number} seconds */
export function duration(seconds, mostUnits = 6) {
  if (seconds < 1) return `${+(seconds * 1000).toFixed(1)}ms`;
  const parts = [];
  let rest = Math.round(seconds);
  for (const [unit, length] of Object.entries(UNITS)) {
    if (rest >= length) parts.push(`${Math.floor(rest / length)}${unit}`);
    rest %= length;
  }
  return parts.slice(0, mostUnits).join("");
}

/** A measured duration with three digits, such as 12.5 ms. @param {number} seconds */
export function latency(seconds) {
  const units = Object.entries({ h: 3600, min: 60, s: 1, ms: 1e-3, µs: 1e-6 });
  const [unit, size] = units.find(([, least]) => Math.abs(seconds) >= least) ?? ["ns", 1e-9];
  return seconds ? `${+(seconds / size).toPrecision(3)} ${unit}` : "0";
}

/** @param {string} text */
export function parseDuration(text) {
  const parts = /^(\d+[ywdhms])+$/.test(text) ? [...text.matchAll(/(\d+)(.)/g)] : [];
  const seconds = parts.reduce((sum, [, amount, unit]) => sum + Number(amount) * UNITS[unit], 0);
  if (!seconds) throw new Error(`"${text}" is not a duration such as 15m, 1h30m or 2d`);
  return seconds;
}

/** The time since `text`, an RFC 3339 time, in its largest unit. @param {string} text */
export const age = (text) => duration(Math.max(1, Date.now() / 1000 - unixTime(text)), 1);
/** @param {string} text An RFC 3339 time. */
export const ago = (text) => (unixTime(text) > 0 ? `${age(text)} ago` : "never");

/** The value of a datetime-local input. @param {number} seconds */
export function localTime(seconds, length = 19) {
  const offset = new Date(seconds * 1000).getTimezoneOffset() * 60;
  return new Date((seconds - offset) * 1000).toISOString().slice(0, length);
}

const COLORS = ["#4c7df0", "#12a594", "#e08a1e", "#9a6be8", "#2ca9d6", "#d65ba8", "#6aa630", "#a8835b", "#7f8ba3"];
/** The colour of the series at `place`. Red is left to errors. @param {number} place */
export const palette = (place) => COLORS[place % COLORS.length];
export const ERROR_COLOR = "#e5484d";

const named = new Map();
/** The colour of a service or a pod, the same throughout a page. @param {string} name */
export function colorOf(name) {
  if (!named.has(name)) named.set(name, palette(named.size));
  return named.get(name);
}
