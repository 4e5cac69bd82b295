// The service map: callers to the left of what they call.
import { address, ask } from "./api.js";
import { chip, empty, html, svg, table } from "./elements.js";
import { form, lookback } from "./form.js";
import { colour, count, duration, shortened } from "./format.js";

const [WIDTH, HEIGHT, COLUMN, ROW] = [200, 56, 290, 90];

// Puts each service one column after its rightmost caller; an edge that closes a cycle is ignored.
function inColumns(nodes, edges) {
  const depths = new Map();
  function depth(service) {
    if (!depths.has(service)) {
      depths.set(service, -1);
      const callers = edges.filter((edge) => edge.server === service);
      depths.set(service, 1 + Math.max(-1, ...callers.map((edge) => depth(edge.client))));
    }
    return depths.get(service);
  }
  const columns = [];
  for (const node of nodes) (columns[depth(node.service)] ??= []).push(node);
  return columns;
}

function arrow(edge, from, to) {
  const direction = Math.sign(to.x - from.x) || 1;
  const [x1, x2] = [from.x + direction * WIDTH / 2, to.x - direction * (WIDTH / 2 + 2)];
  const [y1, y2] = [from.y, to.y].map((y) => direction > 0 ? y : y + 14);
  const bend = Math.abs(to.x - from.x) > COLUMN ? ROW * 0.7 : 0;
  const curve = `M${x1},${y1} C${x1 + direction * 50},${y1 - bend} ${x2 - direction * 50},${y2 - bend} ${x2},${y2}`;
  return svg("g", { class: edge.errors ? "edge failed" : "edge" }, svg("path", { d: curve, "marker-end": "url(#head)" }),
    svg("text", { x: (x1 + x2) / 2, y: (y1 + y2) / 2 - bend * 0.75 + 4 }, edge.calls.toLocaleString()));
}

function box({ service, spans, errors }, { x, y }) {
  return svg("a", { class: "node", href: address("traces", { service }), transform: `translate(${x - WIDTH / 2} ${y - HEIGHT / 2})` },
    svg("title", {}, service), svg("rect", { width: WIDTH, height: HEIGHT, rx: 8, stroke: colour(service) }),
    svg("text", { class: "title", x: 12, y: 24 }, shortened(service, 23)),
    svg("text", { x: 12, y: 43 }, count(spans, "span"), errors > 0 && svg("tspan", { dx: 8 }, count(errors, "error"))));
}

function graph(nodes, allEdges) {
  const names = new Set(nodes.map((node) => node.service));
  const edges = allEdges.filter((edge) => names.has(edge.client) && names.has(edge.server));
  const columns = inColumns(nodes, edges);
  const height = ROW * (0.6 + Math.max(...columns.map((column) => column.length)));
  const places = new Map(columns.flatMap((column, depth) => column.map((node, row) =>
    [node.service, { x: COLUMN * (depth + 0.5), y: height / 2 + ROW * (row - (column.length - 1) / 2) }])));
  return html("div", { class: "card flush map" }, svg("svg", { width: COLUMN * columns.length, height },
    svg("marker", { id: "head", markerWidth: 6, markerHeight: 6, refX: 5, refY: 3, orient: "auto" }, svg("path", { d: "M0,0 6,3 0,6z" })),
    edges.map((edge) => arrow(edge, places.get(edge.client), places.get(edge.server))),
    nodes.map((node) => box(node, places.get(node.service)))));
}

export async function mapPage(main, query) {
  main.append(form(lookback(query)));
  const { nodes, edges } = await ask("map", query);
  if (!nodes.length) return main.append(empty("No services found", "The map is drawn from traces, and there are none in this period."));
  main.append(html("h1", {}, count(nodes.length, "service")), graph(nodes, edges),
    table(["Client", "Server", "Calls", "Errors", "Mean duration"], edges.map((edge) =>
      [chip(edge.client), chip(edge.server), edge.calls.toLocaleString(), edge.errors.toLocaleString(), duration(edge.mean_duration)])));
}
