// Shows the page that the address names. All state is in the address, so every view can be linked to.
import { html } from "./elements.js";
import { logsPage } from "./logs.js";
import { mapPage } from "./map.js";
import { tracesPage } from "./traces.js";
import { waterfallPage } from "./waterfall.js";

const pages = { traces: tracesPage, trace: waterfallPage, logs: logsPage, map: mapPage };
const name = location.pathname.split("/").pop() || "traces";
const main = document.querySelector("main");
document.querySelector(`nav a[href^="${name}"]`).setAttribute("aria-current", "page");
try {
  await pages[name](main, Object.fromEntries(new URLSearchParams(location.search)));
} catch (error) {
  main.append(html("p", { class: "card error", role: "alert" }, error.message));
}
