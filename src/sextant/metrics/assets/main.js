// Which page stands at which path, the theme, and the server's notifications.
import { api } from "./api.js";
import { element, fill, problem, show } from "./dom.js";
import { query } from "./query.js";
import { alerts, rules } from "./rules.js";
import { cardinality, config, flags, status } from "./status.js";
import { targets } from "./targets.js";

const PAGES = {
  query: ["Query", query], alerts: ["Alerts", alerts], rules: ["Rules", rules], targets: ["Targets", targets],
  "tsdb-status": ["Cardinality", cardinality], status: ["Status", status], config: ["Configuration", config], flags: ["Flags", flags],
};
const ALIASES = { graph: "query", "service-discovery": "targets", "runtime-info": "status" };
const [nav, main, theme, notifications] = ["nav", "main", "#theme", "#notifications"].map((name) => document.querySelector(name));

function route() {
  const name = location.pathname.split("/").findLast(Boolean), current = ALIASES[name] ?? name;
  fill(nav, Object.entries(PAGES).map(([path, [title]]) => element("a", { href: path, "aria-current": path === current && "page" }, title)));
  show(main, PAGES[current][1]);
  show(notifications, async () => (await api("notifications")).map((one) => problem(one.text)));
}

function applyTheme() {
  document.documentElement.style.colorScheme = localStorage.theme = theme.value;
}

theme.value = localStorage.theme ?? theme.value;
theme.addEventListener("change", applyTheme);
addEventListener("popstate", route);
applyTheme();
route();
