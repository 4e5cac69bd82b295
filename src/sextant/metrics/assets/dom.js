// Builds elements. Text stays text, whatever is in it: nothing here parses HTML.
import { quotedName } from "./format.js";

export function element(name, attributes = {}, ...children) {
  const found = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) found.addEventListener(key.slice(2), value);
    else if (key === "style") Object.assign(found.style, value);
    else if (value !== false && value !== undefined) found.setAttribute(key, value === true ? "" : value);
  }
  return fill(found, children);
}

export function fill(parent, ...children) {
  parent.replaceChildren(...children.flat(Infinity).filter((child) => child || child === 0));
  return parent;
}

export const button = (text, onclick, attributes) => element("button", { type: "button", onclick, ...attributes }, text);
export const card = (title, ...content) => element("section", { class: "card" }, title && element("h2", {}, title), content);
export const code = (text) => element("code", {}, text);
export const quiet = (...text) => element("span", { class: "quiet" }, text);
export const row = (...content) => element("div", { class: "row" }, content);
export const state = (name) => element("span", { class: "state", "data-state": name.toLowerCase() }, name);
export const value = (...content) => element("td", { class: "value" }, content);
export const problem = (text) => text && element("p", { class: "problem", role: "alert" }, text);

export function queryLink(expression, content = code(expression), tab = "table") {
  return element("a", { href: `query?${new URLSearchParams({ "g0.expr": expression, "g0.tab": tab })}` }, content);
}

// A label set, written so that it can be pasted as a selector.
export function labels(metric) {
  const { __name__: name = "", ...rest } = metric;
  const isBare = quotedName(name) === name;
  const pairs = Object.entries(isBare ? rest : metric).map(([key, text], place) =>
    [place > 0 && ", ", quiet(`${quotedName(key)}=`), JSON.stringify(text)]);
  return element("code", {}, isBare && element("b", {}, name), (pairs.length > 0 || !isBare) && ["{", pairs, "}"]);
}

// A table that shows `page` items and offers more, so that a large answer cannot freeze the browser.
export function table(head, items, cells = (item) => item, page = 200) {
  const body = element("tbody"), more = button("", extend);
  function extend() {
    const next = items.slice(body.rows.length, body.rows.length + page);
    body.append(...next.map((item) => element("tr", {}, cells(item).map((cell) => cell?.tagName === "TD" ? cell : element("td", {}, cell)))));
    more.hidden = body.rows.length >= items.length;
    more.textContent = `Show more (${items.length - body.rows.length} left)`;
  }
  extend();
  const titles = head.map((text, place) => element("th", { class: body.rows[0]?.cells[place].className }, text));
  return element("div", { class: "scroll" }, element("table", {}, element("thead", {}, element("tr", {}, titles)), body), more);
}

// Fills `parent` with what `load` resolves to, or with its error.
export async function show(parent, load) {
  try {
    fill(parent, await load());
  } catch (error) {
    if (error.name !== "AbortError") fill(parent, problem(error.message));
  }
}

export function disclosure(title, load) {
  const content = element("div");
  return element("details", { ontoggle: (event) => event.target.open && show(content, load) }, element("summary", {}, title), content);
}

// A page with a search box. `render` is given a test of whether an object contains all the words.
export function searchable(title, nothing, render) {
  const content = element("div");
  const search = element("input", { type: "search", placeholder: "Filter", "aria-label": "Filter", oninput: update });
  search.value = new URLSearchParams(location.search).get("search") ?? "";
  const texts = (one) => one && typeof one === "object" ? Object.values(one).map(texts).join(" ") : String(one).toLowerCase();
  function update() {
    const words = search.value.toLowerCase().split(/\s+/).filter(Boolean);
    fill(content, render((one) => words.every((word) => texts(one).includes(word))));
    if (!content.children.length) fill(content, quiet(words.length ? "Nothing matches the filter." : nothing));
  }
  update();
  return [row(element("h1", {}, title), search), content];
}
