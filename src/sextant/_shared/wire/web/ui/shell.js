// The frame around every page: navigation, links to the cluster's other pages, and the theme.
import { button, choice, element, fill } from "./dom.js";
import { icon } from "./icons.js";

/** @typedef {Record<string, string[][]>} Navigation Groups of entries by title; an entry is a path, a text and an icon. */

const SYSTEMS = { console: "Console", metrics: "Metrics", telemetry: "Telemetry", mesh: "Mesh", models: "Models" };
const THEMES = [
  ["light dark", "System theme"],
  ["light", "Light"],
  ["dark", "Dark"],
];

function themeChoice() {
  const apply = (/** @type {string} */ theme) => {
    document.documentElement.style.colorScheme = theme;
    localStorage.theme = theme;
  };
  apply(localStorage.theme ?? THEMES[0][0]);
  return Object.assign(choice("Theme", THEMES, localStorage.theme, apply), { id: "theme" });
}

/** @param {string} title @param {HTMLElement[]} links */
const group = (title, links) => element("div", { class: "group" }, title && element("p", {}, title), links);

/** @param {string} system @param {HTMLElement} parent */
async function addOtherSystems(system, parent) {
  const pages = await (await fetch(new URL("pages.json", import.meta.url))).json();
  const others = Object.entries(SYSTEMS).filter(([name]) => name !== system && pages[name]);
  const links = others.map(([name, title]) => element("a", { href: pages[name] }, icon("outside"), title));
  if (links.length) parent.append(group("Other pages", links));
}

/**
 * Puts the frame around the page's `main` element.
 * @param {keyof typeof SYSTEMS} system @param {Navigation} navigation
 * @param {string} home Where the name leads; by default, to the first entry.
 */
export function shell(system, navigation, home = Object.values(navigation)[0][0][0]) {
  const main = /** @type {HTMLElement} */ (document.querySelector("main"));
  const links = new Map();
  const groups = Object.entries(navigation).map(([title, entries]) => {
    for (const [path, text, name] of entries) links.set(path, element("a", { href: path }, icon(name), text));
    return group(
      title,
      entries.map(([path]) => links.get(path)),
    );
  });
  const nav = element("nav", { id: "navigation", "aria-label": "Pages", onclick: () => expand(false) }, groups);
  const menu = button(icon("menu"), () => expand(menu.ariaExpanded !== "true"), {
    class: "menu",
    "aria-label": "Menu",
    "aria-controls": "navigation",
    "aria-expanded": "false",
  });
  function expand(/** @type {boolean} */ isOpen) {
    menu.ariaExpanded = String(isOpen);
  }
  const brand = element("a", { class: "brand", href: home }, icon("sextant"), "Sextant", element("span", {}, system));
  const tools = element("div", { class: "tools" });
  const skip = button("Skip to content", () => main.focus(), { class: "skip" });
  main.tabIndex = -1;
  main.before(element("header", {}, skip, menu, brand, tools, themeChoice()), nav);
  addOtherSystems(system, nav);
  return {
    main,
    /** Fills the header's free space. @param {import("./dom.js").Content[]} content */
    setTools: (...content) => fill(tools, content),
    /** Marks the entry for `current`, and makes all entries carry `query`. @param {string} current */
    mark(current, query = "") {
      for (const [path, anchor] of links) {
        anchor.ariaCurrent = path === current ? "page" : null;
        anchor.href = path + query;
      }
    },
  };
}
