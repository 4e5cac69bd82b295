// Which page stands at which path, and the server's notifications.
import { api, request } from "./api.js";
import { pods } from "./pods.js";
import { alerts, rules } from "./rules.js";
import { cardinality, config, flags, status } from "./status.js";
import { targets } from "./targets.js";
import { element, problem, show } from "./ui/dom.js";
import { queryPage } from "./ui/promql/query.js";
import { shell } from "./ui/shell.js";

const EXAMPLES = {
  "Which targets are up": "up",
  "Slowest scrapes": "topk(10, scrape_duration_seconds)",
  "Memory of processes": "process_resident_memory_bytes",
};

function query() {
  const overview = element("div");
  if (!new URLSearchParams(location.search).get("g0.expr")) show(overview, pods);
  return [queryPage(request, EXAMPLES), overview];
}

const PAGES = { query, alerts, rules, targets, "tsdb-status": cardinality, status, config, flags };
const ALIASES = { graph: "query", "service-discovery": "targets", "runtime-info": "status" };
const frame = shell("metrics", {
  "": [
    ["query", "Query", "chart"],
    ["alerts", "Alerts", "alert"],
    ["rules", "Rules", "lines"],
    ["targets", "Targets", "server"],
  ],
  Server: [
    ["tsdb-status", "Cardinality", "disk"],
    ["status", "Status", "check"],
    ["config", "Configuration", "file"],
    ["flags", "Flags", "grid"],
  ],
});
const [notifications, content] = [element("div"), element("div")];

function route() {
  const name = location.pathname.split("/").findLast(Boolean) ?? "query";
  const current = ALIASES[name] ?? name;
  frame.mark(current);
  show(content, PAGES[current]);
  show(notifications, async () => (await api("notifications")).map((one) => problem(one.text)));
}

frame.main.replaceChildren(notifications, content);
addEventListener("popstate", route);
route();
