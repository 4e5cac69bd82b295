// Puts the shared frame around the page, which the server has rendered.
import { shell } from "./ui/shell.js";

const ICONS = { traffic: "graph", explain: "search", findings: "alert", proxies: "server", services: "globe" };
shell("mesh", { "": Object.entries(ICONS).map(([id, icon]) => [`#${id}`, id[0].toUpperCase() + id.slice(1), icon]) });
