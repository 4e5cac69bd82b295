// A line chart. The pointer reads all values at one moment; dragging zooms.
import { button, element, fill, labels, quiet } from "./dom.js";
import { bytes, number, short } from "./format.js";

const COLORS = ["#4c8dd6", "#ee6677", "#2e9e4b", "#c9a227", "#3fb6d8", "#bb55a0", "#e08214", "#8c7ae6", "#4db6ac", "#888888"];
const TIME_STEPS = [1, 5, 15, 30, 60, 120, 300, 600, 1800, 3600, 10800, 21600, 43200, 86400];
const LEFT = 72, RIGHT = 24, BOTTOM = 24, TOP = 10, MOST = 100;

function svg(name, attributes, text = "") {
  const found = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) found.setAttribute(key, value);
  found.textContent = text;
  return found;
}

function multiples(low, high, step) {
  const first = Math.ceil(low / step);
  return Array.from({ length: Math.floor(high / step) - first + 1 }, (_, place) => (first + place) * step);
}

function roundStep(least) {
  return [1, 2, 5, 10].map((factor) => factor * 10 ** Math.floor(Math.log10(least))).find((one) => one >= least);
}

const binaryStep = (least) => 2 ** Math.ceil(Math.log2(least));

function extent(series) {
  const values = series.flatMap((one) => [...one.points.values()]).filter(Number.isFinite);
  if (!values.length) return [0, 1];
  const low = values.reduce((a, b) => Math.min(a, b)), high = values.reduce((a, b) => Math.max(a, b));
  const margin = (high - low > Math.abs(high) * 1e-9 ? high - low : Math.abs(high) || 1) / 20;
  return [low >= 0 && low <= high / 2 ? 0 : low - margin, high + margin];
}

function timeTicks(start, end, count) {
  const least = (end - start) / count, step = TIME_STEPS.find((one) => one >= least) ?? roundStep(least / 86400) * 86400;
  const zone = new Date(end * 1000).getTimezoneOffset() * 60;
  return multiples(start - zone, end - zone, step).map((local) => {
    const text = new Date(local * 1000).toISOString();
    return [local + zone, local % 86400 ? text.slice(11, step < 60 ? 19 : 16) : text.slice(5, 10)];
  });
}

class Chart {
  constructor(result, { start, end, step }, { height = 340, format = short, name = labels, zoom }) {
    Object.assign(this, { start, end, step, height, format, zoom, anchor: null });
    this.series = result.slice(0, MOST).map((one, place) => {
      const samples = [...one.values ?? [], ...(one.histograms ?? []).map(([time, { count }]) => [time, count])].sort((a, b) => a[0] - b[0]);
      const points = new Map(samples.map(([time, text]) => [Math.round((time - start) / step), number(text)]));
      const series = { points, color: COLORS[place % COLORS.length], isShown: true, now: element("code", { class: "now" }) };
      const mark = element("span", { class: "mark", style: { background: series.color } });
      series.button = button([mark, name(one.metric), one.histograms && quiet("(count)"), series.now], (event) => this.choose(series, event));
      return series;
    });
    this.moment = quiet();
    this.cursor = svg("rect", { class: "cursor", y: TOP, height: height - TOP - BOTTOM });
    this.picture = svg("svg", { height, role: "img", "aria-label": `${this.series.length} series over time` });
    this.picture.onpointermove = (event) => this.point(this.timeAt(event));
    this.picture.onpointercancel = () => { this.anchor = null; };
    this.picture.onpointerup = (event) => this.release(this.timeAt(event));
    this.picture.onpointerdown = (event) => {
      if (!zoom || event.button) return;
      this.anchor = this.timeAt(event);
      this.picture.setPointerCapture(event.pointerId);
    };
    new ResizeObserver(() => this.draw()).observe(this.picture);
    this.read(end);
  }

  x(time) {
    return LEFT + ((time - this.start) / (this.end - this.start)) * this.width;
  }

  timeAt(event) {
    const part = (event.clientX - this.picture.getBoundingClientRect().left - LEFT) / this.width;
    return this.start + Math.min(1, Math.max(0, part)) * (this.end - this.start);
  }

  // A click shows one series alone, or all again; with Ctrl it adds or removes one.
  choose(series, event) {
    const wasAlone = this.series.every((one) => one.isShown === (one === series));
    if (event.ctrlKey || event.metaKey) series.isShown = !series.isShown;
    else for (const one of this.series) one.isShown = wasAlone || one === series;
    this.draw();
  }

  draw() {
    this.width = Math.max(this.picture.clientWidth - LEFT - RIGHT, 100);
    const shown = this.series.filter((one) => one.isShown), [low, high] = extent(shown), gap = (this.format === bytes ? binaryStep : roundStep)((high - low) / 6);
    const y = (value) => TOP + (1 - (value - low) / (high - low)) * (this.height - TOP - BOTTOM);
    fill(this.picture,
      multiples(low, high, gap).map((value) => [
        svg("line", { x1: LEFT, x2: LEFT + this.width, y1: y(value), y2: y(value) }),
        svg("text", { x: LEFT - 8, y: y(value) + 4, "text-anchor": "end" }, this.format(value, 7))]),
      timeTicks(this.start, this.end, this.width / 80).map(([time, text]) => svg("text", { x: this.x(time), y: this.height - 6, "text-anchor": "middle" }, text)),
      shown.map((one) => svg("path", { d: this.path(one.points, y), stroke: one.color })), this.cursor);
    for (const one of this.series) one.button.setAttribute("aria-pressed", one.isShown);
  }

  path(points, y) {
    return [...points].filter(([, value]) => Number.isFinite(value)).map(([place, value]) => {
      const at = `${this.x(this.start + place * this.step).toFixed(1)},${y(value).toFixed(1)}`;
      return Number.isFinite(points.get(place - 1)) ? `L${at}` : `M${at}h1`;
    }).join("");
  }

  point(time) {
    const here = this.x(time), there = this.x(this.anchor ?? time);
    this.cursor.setAttribute("x", Math.min(here, there));
    this.cursor.setAttribute("width", Math.abs(here - there) + 1);
    this.read(time);
  }

  release(time) {
    const anchor = this.anchor ?? time;
    this.anchor = null;
    if (Math.abs(this.x(time) - this.x(anchor)) > 5) this.zoom(Math.min(time, anchor), Math.max(time, anchor));
  }

  read(time) {
    const place = Math.round((time - this.start) / this.step);
    for (const one of this.series) one.now.textContent = one.points.has(place) ? this.format(one.points.get(place)) : "";
    this.moment.textContent = new Date((this.start + place * this.step) * 1000).toLocaleString() + (this.zoom ? " · drag to zoom" : "");
  }
}

// The parameters of a range query of about 250 steps, the last of them at `end`.
export function grid(end, seconds) {
  const step = Math.ceil(seconds / 250);
  return { start: end - Math.ceil(seconds / step) * step, end, step };
}

export function chart(result, times, options = {}) {
  const { picture, moment, series } = new Chart(result, times, options);
  return [picture, moment, element("div", { class: "legend" }, series.map((one) => one.button)),
    result.length > MOST && element("p", { class: "note" }, `${MOST} of ${result.length} series are drawn.`)];
}
