// The pages' building blocks. Telemetry only ever becomes text nodes, never markup.
import { colour, count } from "./format.js";

function filled(node, { style = {}, ...attributes }, children) {
  Object.assign(node.style, style);
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === "function") node[key] = value;
    else if (value !== false) node.setAttribute(key, value);
  }
  node.append(...children.flat(2).filter(Boolean));
  return node;
}

export const html = (tag, attributes, ...children) => filled(document.createElement(tag), attributes, children);
export const svg = (tag, attributes, ...children) =>
  filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

export const chip = (service) =>
  html("span", { class: "chip" }, html("i", { style: { background: colour(service) } }), service);
export const errorBadge = (errors) => errors > 0 && html("span", { class: "badge" }, count(errors, "error"));
export const empty = (title, hint) => html("div", { class: "card empty" }, html("h2", {}, title), hint);

export function table(headings, rows) {
  const row = (tag, cells) => html("tr", {}, cells.map((cell) => html(tag, {}, cell)));
  return html("div", { class: "card flush" }, html("table", {},
    html("thead", {}, row("th", headings)), html("tbody", {}, rows.map((cells) => row("td", cells)))));
}

export function properties(title, values) {
  const pairs = Object.entries(values).map(([key, value]) => [html("dt", {}, key), html("dd", {}, value)]);
  return html("section", {}, html("h3", {}, title), html("dl", {}, pairs));
}

// The details are built when first opened: a page may have thousands of rows.
export function expandable(kind, summary, details) {
  const row = html("details", { class: kind }, html("summary", {}, summary));
  row.addEventListener("toggle", () => row.append(html("div", { class: "details" }, details())), { once: true });
  return row;
}
