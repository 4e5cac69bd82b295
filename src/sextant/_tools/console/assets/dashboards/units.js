// Grafana's units, by their IDs. As in Grafana, an unknown ID is shown as a suffix.
import { duration, localTime } from "../ui/format.js";

const SI = { base: 1000, prefixes: ["n", "µ", "m", "", "k", "M", "G", "T", "P", "E"] };
const DECIMAL = { base: 1000, prefixes: ["", "k", "M", "G", "T", "P", "E"] };
const BINARY = { base: 1024, prefixes: ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"] };
const TIMES = Object.entries({
  years: 31536000,
  weeks: 604800,
  days: 86400,
  h: 3600,
  min: 60,
  s: 1,
  ms: 1e-3,
  µs: 1e-6,
  ns: 1e-9,
});

/** @typedef {(value: number, decimals?: number) => string} Unit */

/** Without `decimals`, three significant digits, or all before the point. @type {Unit} */
function rounded(value, decimals) {
  if (typeof decimals === "number") return value.toFixed(Math.min(Math.max(decimals, 0), 20));
  return String(Math.abs(value) >= 100 ? Math.round(value) : +value.toPrecision(3));
}

/** A unit with prefixes, whose values come in multiples of the prefix number `power`. @returns {Unit} */
const scaled =
  (/** @type {typeof SI} */ { base, prefixes }, /** @type {string} */ symbol, power = 0) =>
  (value, decimals) => {
    const [plain, least] = [value * base ** power, -prefixes.indexOf("")];
    const exact = plain ? Math.floor(Math.log(Math.abs(plain)) / Math.log(base) + 1e-9) : 0;
    const chosen = Math.min(Math.max(exact, least), prefixes.length - 1 + least);
    return `${rounded(plain / base ** chosen, decimals)} ${prefixes[chosen - least]}${symbol}`.trim();
  };
/** @returns {Unit} */
const counted = (symbol = "") => scaled({ base: 1000, prefixes: ["", "K ", "Mil ", "Bil ", "Tri "] }, symbol);
/** @returns {Unit} */
const suffixed =
  (/** @type {string} */ symbol, factor = 1) =>
  (value, decimals) =>
    rounded(value * factor, decimals) + symbol;
/** @returns {Unit} */
const time = (/** @type {number} */ seconds) => (value, decimals) => {
  const [name, size] = TIMES.find(([, least]) => Math.abs(value * seconds) >= least) ?? ["s", 1];
  return `${rounded((value * seconds) / size, decimals)} ${name}`;
};
/** @returns {Unit} */
const clock = (/** @type {number} */ seconds) => (value) => duration(value * seconds, 3);
/** @returns {Unit} */
const either = (/** @type {string} */ yes, /** @type {string} */ no) => (value) => (value ? yes : no);
/** @type {Unit} */
const date = (value) => (Math.abs(value) < 1e14 ? localTime(value / 1000).replace("T", " ") : String(value));
/** Units whose IDs are listed by rising prefix. @param {string} ids @param {typeof SI} system @param {string} symbol */
const family = (ids, system, symbol) =>
  Object.fromEntries(ids.split(" ").map((id, power) => [id, scaled(system, symbol, power)]));

const RATES = {
  cps: "c/s",
  ops: "ops/s",
  reqps: "req/s",
  rps: "rd/s",
  wps: "wr/s",
  iops: "io/s",
  eps: "evt/s",
  mps: "msg/s",
  recps: "rec/s",
  rowsps: "rows/s",
  cpm: "c/m",
  opm: "ops/m",
  reqpm: "req/m",
  rpm: "rd/m",
  wpm: "wr/m",
};

/** @type {Record<string, Unit>} */
const UNITS = {
  none: rounded,
  string: rounded,
  short: counted(),
  sishort: scaled(SI, ""),
  locale: (value) => value.toLocaleString(),
  percent: suffixed("%"),
  percentunit: suffixed("%", 100),
  ...family("bytes kbytes mbytes gbytes tbytes", BINARY, "B"),
  ...family("decbytes deckbytes decmbytes decgbytes dectbytes", DECIMAL, "B"),
  ...family("binBps KiBs MiBs GiBs", BINARY, "B/s"),
  ...family("Bps KBs MBs GBs", DECIMAL, "B/s"),
  ...family("binbps Kibits Mibits Gibits", BINARY, "b/s"),
  ...family("bps Kbits Mbits Gbits", DECIMAL, "b/s"),
  ...family("watt kwatt", SI, "W"),
  ...family("watth kwatth", SI, "Wh"),
  bits: scaled(BINARY, "b"),
  decbits: scaled(DECIMAL, "b"),
  pps: scaled(DECIMAL, "p/s"),
  hertz: scaled(SI, "Hz"),
  volt: scaled(SI, "V"),
  amp: scaled(SI, "A"),
  joule: scaled(SI, "J"),
  celsius: suffixed(" °C"),
  fahrenheit: suffixed(" °F"),
  rotrpm: suffixed(" rpm"),
  ...Object.fromEntries(Object.entries(RATES).map(([id, symbol]) => [id, counted(symbol)])),
  ns: time(1e-9),
  µs: time(1e-6),
  ms: time(1e-3),
  s: time(1),
  m: time(60),
  h: time(3600),
  d: time(86400),
  dtdurationms: clock(1e-3),
  dtdurations: clock(1),
  dthms: clock(1),
  dtdhms: clock(1),
  clockms: clock(1e-3),
  clocks: clock(1),
  bool: either("True", "False"),
  bool_yes_no: either("Yes", "No"),
  bool_on_off: either("On", "Off"),
  dateTimeFromNow(value) {
    const seconds = (Date.now() - value) / 1000;
    return seconds < 0 ? `in ${duration(-seconds, 1)}` : `${duration(seconds, 1)} ago`;
  },
};

/** Whether a unit's prefixes are powers of 1024. @param {string} [id] */
export const isBinary = (id) => /^([kmgt]?bytes|bits|bin[Bb]ps|[KMG]i(Bs|bits))$/.test(id ?? "");

/** @param {number} value @param {string} [id] @param {number} [decimals] */
export function formatUnit(value, id, decimals) {
  if (!Number.isFinite(value)) return String(value);
  if (!id || Object.hasOwn(UNITS, id)) return UNITS[id || "none"](value, decimals);
  if (id.startsWith("dateTime") || id.startsWith("time:")) return date(value);
  const [, kind, symbol = id] = /^(prefix|suffix|count|si):(.*)$/.exec(id) ?? [];
  if (kind === "prefix") return symbol + rounded(value, decimals);
  return (kind === "si" ? scaled(SI, symbol) : kind === "count" ? counted(symbol) : suffixed(` ${symbol}`))(
    value,
    decimals,
  );
}
