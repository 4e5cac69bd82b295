// Line icons on a grid of 16 by 16.
import { svg } from "./dom.js";

const PATHS = {
  alert: "M8 2.2 14.3 13H1.7zM8 6.5v3M8 11.2v.1",
  box: "M8 1.7 13.7 4.8v6.4L8 14.3 2.3 11.2V4.8zM2.3 4.8 8 8l5.7-3.2M8 8v6.3",
  chart: "M2 2v12h12M4.5 10.5l3-4 2.3 2.3L13.5 4",
  check: "M8 1.7a6.3 6.3 0 1 0 0 12.6A6.3 6.3 0 0 0 8 1.7M5.2 8.2l2 2 3.6-4.2",
  clock: "M8 1.7a6.3 6.3 0 1 0 0 12.6A6.3 6.3 0 0 0 8 1.7M8 4.5V8l2.3 1.5",
  disk: "M2.5 4c0-2.7 11-2.7 11 0s-11 2.7-11 0v8c0 2.7 11 2.7 11 0V4M2.5 8c0 2.7 11 2.7 11 0",
  file: "M3.5 1.7h5.5l3.5 3.5v9.1h-9zM9 1.7v3.5h3.5M6 8.5h4M6 11h4",
  globe:
    "M8 1.7a6.3 6.3 0 1 0 0 12.6A6.3 6.3 0 0 0 8 1.7M1.7 8h12.6M8 1.7c-3.5 3.5-3.5 9.1 0 12.6 3.5-3.5 3.5-9.1 0-12.6",
  graph: "M1.5 6.2h3.6v3.6H1.5zM10.9 2h3.6v3.6h-3.6zM10.9 10.4h3.6V14h-3.6zM5.1 8H8M10.9 3.8H8v8.4h2.9",
  grid: "M2 2h5v5H2zM9 2h5v5H9zM2 9h5v5H2zM9 9h5v5H9z",
  home: "M2 7.5 8 2l6 5.5M3.5 6.5V14h9V6.5M6.7 14v-4h2.6v4",
  layers: "M8 2 14 5.2 8 8.4 2 5.2zM2 8.2l6 3.2 6-3.2M2 11l6 3.2 6-3.2",
  lines: "M2.5 3.5h11M2.5 6.5h8M2.5 9.5h11M2.5 12.5h6",
  lock: "M3.5 7h9v7h-9zM5.5 7V4.7a2.5 2.5 0 0 1 5 0V7",
  menu: "M2 4h12M2 8h12M2 12h12",
  outside: "M6.5 3H3v10h10V9.5M9.5 2.5h4v4M13.5 2.5l-6 6",
  play: "M4.5 2.5 13 8l-8.5 5.5z",
  plus: "M8 2.5v11M2.5 8h11",
  search: "M7 2.2a4.8 4.8 0 1 0 0 9.6 4.8 4.8 0 0 0 0-9.6M10.5 10.5 14 14",
  server: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1",
  sextant: "M8 1.5 2 11.9a12 12 0 0 0 12 0zM8 1.5l2.2 13.3M4.5 7.6h7",
  spans: "M2 3.5h7M5 6.5h9M5 9.5h4M8 12.5h5",
  spark: "M8 1.7 9.6 6.4 14.3 8 9.6 9.6 8 14.3 6.4 9.6 1.7 8l4.7-1.6z",
};

/** @param {string} name */
export const icon = (name) =>
  svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
