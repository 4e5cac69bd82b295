const UNITS = [[3600e9, "h"], [60e9, "min"], [1e9, "s"], [1e6, "ms"], [1e3, "µs"]];
const CLOCK = new Intl.DateTimeFormat(undefined, {
  month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit",
  fractionalSecondDigits: 3, hourCycle: "h23",
});
const hues = new Map();

export function duration(nanoseconds) {
  const [size, unit] = UNITS.find(([least]) => Math.abs(nanoseconds) >= least) ?? [1, "ns"];
  return nanoseconds ? `${+(nanoseconds / size).toPrecision(3)} ${unit}` : "0";
}

export const time = (nanoseconds) => CLOCK.format(nanoseconds / 1e6);
export const count = (number, noun) => `${number.toLocaleString()} ${noun}${number === 1 ? "" : "s"}`;
export const percent = (part, whole) => `${100 * part / (whole || 1)}%`;
export const shortened = (text, length) => text.length > length ? `${text.slice(0, length - 1)}…` : text;

// Golden-ratio steps keep hues apart; red is left to errors.
export function colour(service) {
  if (!hues.has(service)) hues.set(service, 65 + 270 * ((0.7 + hues.size * 0.618) % 1));
  return `oklch(0.68 0.14 ${hues.get(service)})`;
}
