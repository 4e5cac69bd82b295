// A directed graph in columns: callers to the left of what they call.
import { element, svg } from "./dom.js";
import { shortened } from "./format.js";

/**
 * @typedef {{id: string, title: string, text: string, tone: import("./dom.js").Tone, href?: string}} GraphNode
 * @typedef {{from: string, to: string, lines?: string[], failed?: boolean, locked?: boolean}} GraphEdge
 * @typedef {{x: number, y: number}} Point
 */

const [WIDTH, HEIGHT, ROW, MARGIN] = [164, 54, 96, 20];
const MOST_LETTERS = 40;
const LOCK = "M-4 -1h8v6h-8zM-2.3 -1v-2a2.3 2.3 0 0 1 4.6 0v2";

/**
 * Returns each node's column: one after that of its rightmost caller. An edge that closes a cycle is ignored.
 * @param {GraphNode[]} nodes @param {GraphEdge[]} edges @returns {Map<any, number>}
 */
function columnsOf(nodes, edges) {
  const depths = new Map();
  function depth(/** @type {string} */ id) {
    if (!depths.has(id)) {
      depths.set(id, -1);
      depths.set(id, 1 + Math.max(-1, ...edges.filter(({ to }) => to === id).map(({ from }) => depth(from))));
    }
    return depths.get(id);
  }
  for (const { id } of [...nodes].reverse()) depth(id); // of the nodes in a cycle, the first is leftmost
  return new Map(nodes.map(({ id }) => [id, depths.get(id)]));
}

/**
 * Lays the graph out in layers. An edge that crosses a column gets a row of its own there, a dummy node, so that it
 * passes behind no box. Returns the nodes and dummy nodes of each column, and those on the route of each edge.
 * @param {GraphNode[]} nodes @param {GraphEdge[]} edges
 */
function inLayers(nodes, edges) {
  const depths = columnsOf(nodes, edges);
  const toTheLeft = new Map();
  const routes = edges.map(({ from, to }) => {
    const [start = 0, end = 0] = [depths.get(from), depths.get(to)];
    const dummies = Array.from({ length: Math.abs(end - start) - 1 }, () => Symbol());
    for (const [place, dummy] of dummies.entries()) depths.set(dummy, start + (place + 1) * Math.sign(end - start));
    const route = [from, ...dummies, to];
    const rightwards = start < end ? route : [...route].reverse();
    for (const [place, id] of rightwards.slice(1).entries()) {
      toTheLeft.set(id, [...(toTheLeft.get(id) ?? []), rightwards[place]]);
    }
    return route;
  });
  const rows = new Map();
  const pull = (id) => (toTheLeft.get(id) ?? []).reduce((sum, one, _, all) => sum + rows.get(one) / all.length, 0);
  const columns = Array.from({ length: 1 + Math.max(0, ...depths.values()) }, (_, depth) => {
    const column = [...depths.keys()].filter((id) => depths.get(id) === depth).sort((a, b) => pull(a) - pull(b));
    for (const [place, id] of column.entries()) rows.set(id, place - (column.length - 1) / 2);
    return column;
  });
  return { columns, routes };
}

/** @param {GraphEdge} edge @param {Point[]} route The centres of its nodes and dummy nodes. */
function arrow({ lines = [], failed, locked }, route) {
  const way = Math.sign(route[1].x - route[0].x);
  const points = route.map(({ x, y }) => ({ x, y: way > 0 ? y : y + 16 }));
  const sag = way < 0 && route.length === 2 ? 48 : 0; // below the edge of the other direction
  const curves = points.slice(1).map((to, place) => {
    const [x1, x2, y1] = [points[place].x + (way * WIDTH) / 2, to.x - way * (WIDTH / 2 + 1), points[place].y];
    return `${place ? "L" : "M"}${x1} ${y1}C${x1 + way * 50} ${y1 + sag} ${x2 - way * 50} ${to.y + sag} ${x2} ${to.y}`;
  });
  const middle = { x: (points[0].x + points[1].x) / 2, y: (points[0].y + points[1].y) / 2 + sag * 0.75 };
  const { x, y } = route.length > 2 ? points[1] : middle;
  return svg(
    "g",
    { class: failed ? "edge bad" : "edge" },
    svg("path", { d: `${curves.join("")}m${-7 * way} -4l${7 * way} 4l${-7 * way} 4` }),
    lines.map((line, place) => svg("text", { x, y: y + (place ? 19 : -11) }, line)),
    locked &&
      svg("path", { class: "lock", d: LOCK, transform: `translate(${x} ${y})` }, svg("title", {}, "mutual TLS")),
  );
}

/** Shortens a text until it has at most `width` pixels. @param {string} text @param {string} font @param {number} width */
function fitted(text, font, width) {
  const context = /** @type {CanvasRenderingContext2D} */ (element("canvas").getContext("2d"));
  context.font = `${font} ${getComputedStyle(document.body).fontFamily}`;
  let length = Math.min(text.length, MOST_LETTERS);
  while (length > 1 && context.measureText(shortened(text, length)).width > width) length--;
  return shortened(text, length);
}

/** @param {GraphNode} node @param {Point} place */
function box({ title, text, tone, href }, { x, y }) {
  return svg(
    href ? "a" : "g",
    { class: `node ${tone}`, href, transform: `translate(${x - WIDTH / 2} ${y - HEIGHT / 2})` },
    svg("title", {}, title),
    svg("rect", { width: WIDTH, height: HEIGHT, rx: 9 }),
    svg("circle", { cx: 16, cy: 18.5, r: 4 }),
    svg("text", { class: "title", x: 27, y: 23 }, fitted(title, "600 13px", WIDTH - 35)),
    svg("text", { x: 12, y: 42 }, fitted(text, "12px", WIDTH - 20)),
  );
}

/** @param {string} label The accessible name. @param {GraphNode[]} nodes @param {GraphEdge[]} allEdges */
export function graph(label, nodes, allEdges) {
  const ids = new Set(nodes.map(({ id }) => id));
  const edges = allEdges.filter(({ from, to }) => ids.has(from) && ids.has(to) && from !== to);
  const { columns, routes } = inLayers(nodes, edges);
  const distance = WIDTH + (edges.some((edge) => edge.lines) ? 116 : 50);
  const height = ROW * (0.6 + Math.max(1, ...columns.map((column) => column.length)));
  /** @type {Record<string | symbol, Point>} */
  const places = Object.create(null);
  for (const [depth, column] of columns.entries()) {
    for (const [row, id] of column.entries()) {
      places[id] = { x: MARGIN + WIDTH / 2 + distance * depth, y: height / 2 + ROW * (row - (column.length - 1) / 2) };
    }
  }
  const width = 2 * MARGIN + WIDTH + distance * Math.max(0, columns.length - 1);
  const picture = svg(
    "svg",
    { width, height, role: "group", "aria-label": label },
    edges.map((edge, place) =>
      arrow(
        edge,
        routes[place].map((id) => places[id]),
      ),
    ),
    nodes.map((node) => box(node, places[node.id])),
  );
  return element("div", { class: "card flush graph", tabindex: 0 }, picture);
}
