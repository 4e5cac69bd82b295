// Search forms, filled from the address and submitted to it.
import { html } from "./elements.js";

const LOOKBACKS = [["5m", "Last 5 minutes"], ["1h", "Last hour"], ["6h", "Last 6 hours"], ["24h", "Last 24 hours"]];

function submit({ target: { form, name } }) {
  if (name === "service" && form.operation) form.operation.value = "";
  form.requestSubmit();
}

export function select(query, name, label, choices, unset = "All") {
  const chosen = query[name] ?? "";
  const options = new Map([["", unset], ...choices.map((choice) => Array.isArray(choice) ? choice : [choice, choice])]);
  if (!options.has(chosen)) options.set(chosen, chosen);
  return html("label", {}, label, html("select", { name, onchange: submit },
    [...options].map(([value, text]) => html("option", { value, selected: value === chosen }, text))));
}

export const input = (query, name, label, placeholder) => html("label", { class: name === "q" && "wide" },
  label, html("input", { name, placeholder, value: query[name] ?? "", size: 9 }));
export const lookback = (query) => select(query, "lookback", "Time", LOOKBACKS);
export const limit = (query) => select(query, "limit", "Limit", ["500", "1000"], "100");
export const form = (...fields) => html("form", { class: "card", role: "search" }, fields, html("button", {}, "Search"));
