// Grafana's time ranges and intervals, in seconds.

/** @typedef {{start: number, end: number}} Period */

const SECONDS = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86400, w: 604800, M: 2592000, y: 31536000 };

/** An interval such as 30s, >1m or 15. Without one, 0. */
export function parseInterval(given) {
  if (!given) return 0;
  const [, amount, unit = "s"] = /^>?(\d+(?:\.\d+)?)(ms|[smhdwMy])?$/.exec(String(given).trim()) ?? [];
  if (!amount) throw new Error(`"${given}" is not an interval such as 30s or 5m.`);
  return Number(amount) * SECONDS[unit];
}

/** A time such as now-6h, now/d, a date, or Unix milliseconds. With /d, `isEnd` chooses the end of the day. */
function parseTime(/** @type {string} */ text, /** @type {boolean} */ isEnd) {
  const relative = /^now(?:([+-])(\d+[smhdwMy]))?(\/d)?$/.exec(text);
  if (!relative) {
    const milliseconds = /^\d+$/.test(text) ? Number(text) : /^\d{4}-/.test(text) ? Date.parse(text) : Number.NaN;
    if (Number.isNaN(milliseconds)) throw new Error(`The time "${text}" is not supported. Choose a period.`);
    return Math.round(milliseconds / 1000);
  }
  const [, sign, offset, wholeDay] = relative;
  const time = new Date(Date.now() + (sign === "-" ? -1000 : 1000) * parseInterval(offset));
  return Math.ceil((wholeDay ? time.setHours(isEnd ? 24 : 0, 0, 0, 0) : time.getTime()) / 1000);
}

/** @param {{from: string, to: string}} time @returns {Period} */
export function periodOf({ from, to }) {
  const [start, end] = [parseTime(String(from), false), parseTime(String(to), true)];
  if (start >= end) throw new Error("The period ends before it begins.");
  return { start, end };
}
