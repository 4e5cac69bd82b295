// Targets by scrape pool, the dropped ones too, each with what every relabelling rule did to it.

import { api } from "./api.js";
import { searchable } from "./elements.js";
import { card, code, disclosure, element, problem, quiet, state, table } from "./ui/dom.js";
import { ago, duration } from "./ui/format.js";
import { labels } from "./ui/promql/labels.js";

function changes(before, after) {
  const only = (one, other, tag, sign) =>
    Object.entries(one)
      .filter(([name, text]) => text && other[name] !== text)
      .map(([name, text]) => element(tag, {}, code(`${sign} ${name}=${JSON.stringify(text)}`)));
  const found = [...only(before, after, "del", "−"), ...only(after, before, "ins", "+")];
  return found.length ? found : quiet("no change");
}

function relabelling({ scrapePool, discoveredLabels }) {
  const discovered = () =>
    Object.entries(discoveredLabels)
      .sort()
      .map(([name, text]) => element("div", {}, code([quiet(`${name}=`), JSON.stringify(text)])));
  return [
    disclosure("Discovered labels", discovered),
    disclosure("Relabelling", async () => {
      const { steps } = await api("targets/relabel_steps", { scrapePool, labels: JSON.stringify(discoveredLabels) });
      const reached = steps.filter((_, place) => !place || steps[place - 1].keep);
      if (!steps.length) return quiet("The job has no relabel_configs.");
      return table(
        ["Rule", "Result"],
        reached.map(({ rule, keep, output }, place) => [
          element(
            "pre",
            { class: "rule" },
            Object.entries(rule)
              .map(([key, text]) => `${key}: ${text}`)
              .join("\n"),
          ),
          keep ? changes(steps[place - 1]?.output ?? discoveredLabels, output) : state("dropped"),
        ]),
      );
    }),
  ];
}

function pool(name, active, dropped) {
  const up = active.filter((one) => one.health === "up").length;
  return card(
    [name, " ", quiet(`${up} of ${active.length} up`)],
    active.length > 0 &&
      element(
        "div",
        { class: "targets" },
        table(["Endpoint", "State", "Labels", "Last scrape"], active, (one) => [
          [
            element("a", { href: /^https?:/.test(one.globalUrl) && one.globalUrl }, code(one.scrapeUrl)),
            problem(one.lastError),
          ],
          state(one.health),
          [labels(one.labels), relabelling(one)],
          [ago(one.lastScrape), " ", quiet(duration(one.lastScrapeDuration))],
        ]),
      ),
    dropped.length > 0 &&
      disclosure(`${dropped.length} dropped`, () =>
        table(["Address", "Why"], dropped, (one) => [one.discoveredLabels.__address__, relabelling(one)]),
      ),
  );
}

export async function targets() {
  const [{ scrapePools }, { activeTargets, droppedTargets }] = await Promise.all([api("scrape_pools"), api("targets")]);
  return searchable("Targets", "The configuration has no scrape_configs.", (matches) =>
    scrapePools.map((name) => {
      const [active, dropped] = [activeTargets, droppedTargets].map((all) =>
        all.filter((one) => one.scrapePool === name && matches(one)),
      );
      return (active.length + dropped.length > 0 || matches(name)) && pool(name, active, dropped);
    }),
  );
}
