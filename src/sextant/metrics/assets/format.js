// Numbers, times and names as text, and back.

const UNITS = { y: 31536000, w: 604800, d: 86400, h: 3600, m: 60, s: 1 };

export const number = (text) => Number(text.replace("Inf", "Infinity"));
export const quotedName = (name) => /^[a-zA-Z_:][\w:]*$/.test(name) ? name : JSON.stringify(name);

export function short(value, digits = 4) {
  if (!Number.isFinite(value)) return String(value);
  const size = Math.abs(value);
  if (size && (size < 1e-4 || size >= 1e18)) return (+value.toPrecision(digits)).toExponential();
  const power = size < 1e4 ? 0 : Math.floor(Math.log10(size) / 3);
  return `${+(value / 1000 ** power).toPrecision(digits)}${["", "k", "M", "G", "T", "P"][power]}`;
}

export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return `${+(value / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(seconds) {
  if (seconds < 1) return `${+(seconds * 1000).toFixed(1)}ms`;
  let rest = Math.round(seconds), text = "";
  for (const [unit, length] of Object.entries(UNITS)) {
    if (rest >= length) text += `${Math.floor(rest / length)}${unit}`;
    rest %= length;
  }
  return text;
}

export function parseDuration(text) {
  const parts = /^(\d+[ywdhms])+$/.test(text) ? [...text.matchAll(/(\d+)(.)/g)] : [];
  const seconds = parts.reduce((sum, [, count, unit]) => sum + count * UNITS[unit], 0);
  if (!seconds) throw new Error(`"${text}" is not a duration such as 15m, 1h30m or 2d`);
  return seconds;
}

export function ago(text) {
  const time = Date.parse(text);
  return time > 0 ? `${duration(Math.max(1, (Date.now() - time) / 1000))} ago` : "never";
}

// The value of a datetime-local input.
export function localTime(seconds) {
  const offset = new Date(seconds * 1000).getTimezoneOffset() * 60;
  return new Date((seconds - offset) * 1000).toISOString().slice(0, 19);
}
