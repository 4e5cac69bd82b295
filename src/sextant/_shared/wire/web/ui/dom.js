// Builds elements. Text stays text, whatever is in it: nothing here parses HTML.

/**
 * What an element can contain. Arrays are flattened; false, null, undefined and "" are left out.
 * @typedef {Node | string | number | false | null | undefined | readonly unknown[]} Content
 * @typedef {Record<string, any>} Attributes `onNAME` adds a listener, and `style` is an object of properties.
 * @typedef {"good" | "warn" | "bad" | "neutral"} Tone
 */

/** @param {Content[]} content @returns {(Node | string)[]} */
const flattened = (content) => /** @type {any[]} */ (content).flat(9).filter((child) => child || child === 0);

/** @template {HTMLElement | SVGElement} E @param {E} node @param {Attributes} attributes @param {Content[]} content */
function furnished(node, attributes, content) {
  for (const [key, given] of Object.entries(attributes)) {
    if (given === false || given === undefined || given === null) continue;
    if (key.startsWith("on")) node.addEventListener(key.slice(2), given);
    else if (key === "style") Object.assign(node.style, given);
    else node.setAttribute(key, given === true ? "" : given);
  }
  return fill(node, content);
}

/** @template {keyof HTMLElementTagNameMap} K @param {K} name @param {Attributes} attributes @param {Content[]} content */
export function element(name, attributes = {}, ...content) {
  return furnished(document.createElement(name), attributes, content);
}

/** @template {keyof SVGElementTagNameMap} K @param {K} name @param {Attributes} attributes @param {Content[]} content */
export function svg(name, attributes = {}, ...content) {
  return furnished(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, content);
}

/** Replaces the content of `parent`. @template {Element} E @param {E} parent @param {Content[]} content */
export function fill(parent, ...content) {
  parent.replaceChildren(...flattened(content));
  return parent;
}

/**
 * Makes `nodes` the children of `parent`. Those that stay are not touched, so they keep focus and selection.
 * @param {Element} parent @param {Node[]} nodes
 */
export function arrange(parent, nodes) {
  const wanted = new Set(nodes);
  for (const child of [...parent.childNodes]) if (!wanted.has(child)) child.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @type {WeakMap<Node, Node>} */
const asBuilt = new WeakMap();

/**
 * Like `fill`, for live data: a child that is built just as last time stays, with what the user has opened in it.
 * @param {Element} parent @param {Content[]} content
 */
export function refill(parent, ...content) {
  const present = parent.childNodes;
  const nodes = flattened(content).map((child, place) => {
    const node = child instanceof Node ? child : new Text(child);
    if (node.parentNode === parent) return node;
    if (present[place] && node.isEqualNode(asBuilt.get(present[place]) ?? null)) return present[place];
    asBuilt.set(node, node.cloneNode(true));
    return node;
  });
  arrange(parent, nodes);
}

/** A URL with a query, without the parameters that are empty. @param {string} path @param {Attributes} parameters */
export function address(path, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, given]) => given || given === 0));
  return query.size ? `${path}?${query}` : path;
}

/** @param {Content} text @param {(event: any) => unknown} onclick @param {Attributes} [attributes] */
export const button = (text, onclick, attributes) =>
  element("button", { type: "button", onclick, ...attributes }, text);
/** Without `href`, the content alone. @param {string | undefined | false} href @param {Content[]} content */
export const link = (href, ...content) => (href ? element("a", { href }, content) : element("span", {}, content));
/** @param {Content} title @param {Content[]} content */
export const card = (title, ...content) =>
  element("section", { class: "card" }, title && element("h2", {}, title), content);
/** @param {Content} text */
export const code = (text) => element("code", {}, text);
/** @param {Content[]} text */
export const quiet = (...text) => element("span", { class: "quiet" }, text);
/** @param {Content[]} content */
export const row = (...content) => element("div", { class: "row" }, content);
/** A page's title, with its controls on the right. @param {Content} title @param {Content[]} controls */
export const heading = (title, ...controls) =>
  element("div", { class: "row heading" }, element("h1", {}, title), controls);
/** A table cell for a number. @param {Content[]} content */
export const value = (...content) => element("td", { class: "value" }, content);
/** @param {string | undefined} text */
export const problem = (text) => text && element("p", { class: "problem", role: "alert" }, text);
/** @param {Content} title @param {Content} hint */
export const empty = (title, hint) => element("div", { class: "card empty" }, element("h2", {}, title), hint);

const TONES = /** @type {const} */ ([
  ["bad", /^(down|firing|lost|evicted|error|not ?ready|unavailable|critical)|err|fail|backoff|oomkilled|invalid/],
  ["good", /^(up|ok|inactive|running|succeeded|ready|active|bound|true|synced|available|healthy)$/],
  ["neutral", /^(complete|completed|normal|scaled to zero|suspended|skipped|info|none)$/],
]);

/** A status as a coloured badge. @param {string} name @param {Tone} [tone] By default, that of the name. */
export function state(name, tone) {
  const key = name.toLowerCase();
  const chosen = tone ?? TONES.find(([, pattern]) => pattern.test(key))?.[0] ?? "warn";
  return element("span", { class: `state ${chosen}`, "data-state": key }, name);
}

/**
 * A labelled drop-down list.
 * @param {string} label @param {string[][]} options Values and their texts. @param {string} chosen
 * @param {(value: string) => unknown} choose
 */
export function choice(label, options, chosen, choose) {
  const all = options.some(([key]) => key === chosen) ? options : [...options, [chosen]];
  return element(
    "select",
    { "aria-label": label, onchange: (event) => choose(event.target.value) },
    all.map(([key, text = key]) => element("option", { value: key, selected: key === chosen }, text)),
  );
}

/** A list of names and values. @param {Record<string, Content>} values @param {string} [kind] */
export function pairs(values, kind = "") {
  const given = Object.entries(values).filter(([, one]) => one !== undefined && one !== null && one !== false);
  return element(
    "dl",
    { class: kind },
    given.map(([key, one]) => [element("dt", {}, key), element("dd", {}, one)]),
  );
}

/**
 * A table that shows `page` items and offers more, so that a large answer cannot freeze the browser.
 * @template T @param {Content[]} head @param {T[]} items @param {(item: T) => any[]} cells
 */
export function table(head, items, cells = (item) => /** @type {any} */ (item), page = 200) {
  const body = element("tbody");
  const more = button("", extend, { class: "more" });
  const cell = (content) => (content?.tagName === "TD" ? content : element("td", {}, content));
  function extend() {
    const next = items.slice(body.rows.length, body.rows.length + page);
    body.append(...next.map((item) => element("tr", {}, cells(item).map(cell))));
    more.hidden = body.rows.length >= items.length;
    more.textContent = `Show more (${items.length - body.rows.length} left)`;
  }
  extend();
  const titles = head.map((text, place) =>
    element(text ? "th" : "td", { class: body.rows[0]?.cells[place]?.className }, text),
  );
  const whole = element("table", {}, element("thead", {}, element("tr", {}, titles)), body);
  return element("div", { class: "scroll", tabindex: 0 }, whole, more);
}

/** Fills `parent` with what `load` resolves to, or with its error. @param {Element} parent @param {() => any} load */
export async function show(parent, load, put = /** @type {typeof refill} */ (fill)) {
  try {
    put(parent, await load());
  } catch (error) {
    if (error.name !== "AbortError") put(parent, problem(error.message));
  }
}

/** Content that is loaded when the user opens it. @param {Content} title @param {() => any} load */
export function disclosure(title, load, attributes = {}) {
  const content = element("div", { class: "disclosed" });
  const ontoggle = (event) => event.target.open && show(content, load);
  return element("details", { ontoggle, ...attributes }, element("summary", {}, title), content);
}

/**
 * Runs `work` now and then every `seconds`, until `signal` aborts. It rests while the page is hidden, and waits longer
 * after work that took long, so that a large cluster is not kept busy.
 * @param {number} seconds @param {AbortSignal | undefined} signal @param {() => unknown} work
 */
export async function poll(seconds, signal, work) {
  while (!signal?.aborted) {
    const began = performance.now();
    await work();
    const pause = Math.max(seconds * 1000, 4 * (performance.now() - began));
    await new Promise((resolve) => setTimeout(resolve, pause));
    if (document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true, signal }));
    }
  }
}
