// The query page. Its address holds every panel, in the parameters that Prometheus' links use.

import { chart, fromMatrix, grid } from "../chart.js";
import { button, card, element, heading, quiet, row, show } from "../dom.js";
import { duration, localTime, parseDuration } from "../format.js";
import { editor } from "./editor.js";
import { labels, queryLink } from "./labels.js";
import { explanation, resultTable } from "./results.js";

/**
 * @typedef {(path: string, parameters: any, signal?: AbortSignal) => Promise<any>} Request Returns an answer of Prometheus' API.
 * @typedef {Record<string, string>} Examples Expressions by their titles.
 */

const TABS = { table: "Table", graph: "Graph", explain: "Explain" };

const seriesOf = (result, times) =>
  fromMatrix(result, times, (metric) => labels(metric).textContent).map((series, place) => ({
    ...series,
    title: [labels(result[place].metric), result[place].histograms && quiet("(count)")],
  }));

class Panel {
  /** @param {string} prefix @param {Request} request @param {Examples} examples */
  constructor(prefix, request, examples) {
    this.prefix = prefix;
    this.request = request;
    this.examples = examples;
    const run = () => this.run();
    this.editor = editor(`${prefix}-completions`, request, run);
    this.range = element("input", { "aria-label": "Range", size: 6, onchange: run });
    this.end = element("input", { type: "datetime-local", step: 1, "aria-label": "Time", onchange: run });
    this.tabs = Object.entries(TABS).map(([tab, title]) =>
      button(
        title,
        () => {
          this.tab = tab;
          run();
        },
        { name: tab },
      ),
    );
    this.zooming = row(
      button("−", () => this.scale(0.5), { "aria-label": "Shorter range" }),
      this.range,
      button("+", () => this.scale(2), { "aria-label": "Longer range" }),
    );
    this.answer = element("div", { class: "answer" });
    this.node = card(
      "",
      this.editor.node,
      row(
        button("Execute", run, { class: "main" }),
        button("Format", () => this.format()),
        element("div", { class: "tabs" }, this.tabs),
        this.zooming,
        this.end,
        button("Now", () => {
          this.end.value = "";
          run();
        }),
      ),
      this.answer,
    );
    this.restore();
    this.update();
  }

  restore() {
    const given = (name) => new URLSearchParams(location.search).get(`${this.prefix}.${name}`) ?? "";
    const end = Date.parse(`${(given("end_input") || given("moment_input")).replace(" ", "T")}Z`);
    this.editor.input.value = given("expr");
    this.tab = Object.hasOwn(TABS, given("tab")) ? given("tab") : given("tab") === "0" ? "graph" : "table";
    this.range.value = given("range_input") || "1h";
    this.end.value = end ? localTime(end / 1000) : "";
  }

  run() {
    const address = new URLSearchParams(location.search);
    const end = this.end.value && new Date(this.end.value).toISOString().slice(0, 19).replace("T", " ");
    const own = {
      expr: this.editor.input.value,
      tab: this.tab,
      range_input: this.range.value,
      end_input: end,
      moment_input: end,
    };
    for (const [name, text] of Object.entries(own)) address.set(`${this.prefix}.${name}`, text);
    if (location.search !== `?${address}`) history.pushState(null, "", `query?${address}`);
    this.update();
  }

  async update() {
    for (const tab of this.tabs) tab.setAttribute("aria-pressed", String(tab.name === this.tab));
    this.zooming.hidden = this.tab !== "graph";
    this.running?.abort();
    this.running = new AbortController();
    const { signal } = this.running;
    this.answer.ariaBusy = "true";
    await show(this.answer, () => this.evaluate(signal));
    if (!signal.aborted) this.answer.ariaBusy = null;
  }

  async evaluate(signal) {
    const query = this.editor.input.value.trim(),
      began = performance.now();
    const time = (this.end.value ? Date.parse(this.end.value) : Date.now()) / 1000;
    if (!query)
      return row(
        quiet("Try:"),
        Object.entries(this.examples).map(([title, text]) => queryLink(text, title, "graph")),
      );
    if (this.tab === "explain") return explanation((await this.request("explain_query", { query, time }, signal)).data);
    const times = this.tab === "graph" && grid(time, parseDuration(this.range.value));
    const {
      data,
      warnings = [],
      infos = [],
    } = await this.request(times ? "query_range" : "query", { query, ...(times || { time }) }, signal);
    const count = ["vector", "matrix"].includes(data.resultType) ? `${data.result.length} series` : "1 value";
    return [
      quiet(`${count} in ${duration((performance.now() - began) / 1000)}`),
      [...warnings, ...infos].map((note) => element("p", { class: "note" }, note)),
      !data.result.length
        ? element("p", {}, "The result is empty. Explain shows which part of the query finds nothing.")
        : times
          ? chart(times, seriesOf(data.result, times), {
              height: 340,
              legend: "list",
              zoom: (from, to) => this.zoom(from, to),
            })
          : resultTable(data),
    ];
  }

  zoom(from, to) {
    this.range.value = duration(Math.max(1, to - from));
    this.end.value = localTime(to);
    this.run();
  }

  scale(factor) {
    this.edit(() => {
      this.range.value = duration(Math.max(1, parseDuration(this.range.value) * factor));
    });
  }

  format() {
    this.edit(async () => {
      this.editor.input.value = (await this.request("format_query", { query: this.editor.input.value })).data;
    });
  }

  // Runs the query after a change that may fail.
  edit(change) {
    show(this.answer, async () => {
      await change();
      this.run();
      return [...this.answer.childNodes];
    });
  }
}

/** @param {Request} request @param {Examples} examples */
export function queryPage(request, examples) {
  const given = new URLSearchParams(location.search),
    panels = element("div", { class: "queries" });
  const add = () => panels.append(new Panel(`g${panels.children.length}`, request, examples).node);
  do add();
  while (given.has(`g${panels.children.length}.expr`));
  return [heading("Query", button("Add query", add)), panels];
}
