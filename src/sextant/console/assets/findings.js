// Problems with their causes, as `sextant why` finds them.
import { json } from "./api.js";
import { linkTo, pageOfReference } from "./kinds.js";
import { setHealth } from "./status.js";
import { address, element, link, poll, problem, quiet, refill, row, show } from "./ui/dom.js";
import { count } from "./ui/format.js";
import { icon } from "./ui/icons.js";

const MOST_FINDINGS = 30;
const MOST_AFFECTED = 6;
const MOST_UNREAD = 8;

function evidenceOf({ source, text, object, container, previous, trace_id }) {
  const logs = source === "log" && object && pageOfReference(object, { tab: "logs", container, previous });
  const more = logs ? link(logs, "Open the log") : trace_id && link(address("/trace", { trace_id }), "Open the trace");
  return [element("dt", {}, source), element("dd", { class: `from-${source}` }, element("pre", {}, text), more)];
}

/** @param {any} finding @param {any[]} symptoms The findings that it causes. */
function findingOf({ severity, object, cause, next_step, evidence, affected }, symptoms) {
  const others = affected.filter((one) => one.kind !== object.kind || one.name !== object.name);
  others.sort((a, b) => Number(a.kind === "Pod") - Number(b.kind === "Pod"));
  const named = others.slice(0, MOST_AFFECTED).map((one) => linkTo(one));
  const rest = others.length > named.length && quiet(`and ${others.length - named.length} more`);
  const entry = (/** @type {string} */ title, content) => [element("dt", {}, title), element("dd", {}, content)];
  return element(
    "article",
    { class: `card finding ${severity}` },
    icon("alert"),
    element("h3", {}, element("span", {}, cause)),
    element(
      "dl",
      {},
      entry(severity, [linkTo(object), object.namespace && quiet(` in ${object.namespace}`)]),
      evidence.map(evidenceOf),
      named.length > 0 && entry("affects", row(named, rest)),
      symptoms.slice(0, MOST_AFFECTED).map((one) => entry("leads to", [linkTo(one.object), `: ${one.cause}`])),
      entry("next step", next_step),
    ),
  );
}

const keyOf = (reference) => `${reference?.kind}/${reference?.namespace}/${reference?.name}`;

/**
 * The current problems of a namespace, or of one object.
 * @param {{namespace?: string, kind?: string, group?: string, name?: string}} subject @param {AbortSignal} signal
 * @param {(findings: any[]) => void} [listener] Gets them each time that they are read.
 */
export function problems(subject, signal, listener) {
  const isOverview = !subject.name;
  const node = element(
    "section",
    { "aria-label": "Problems" },
    isOverview && element("p", { class: "card quiet" }, "Looking for problems…"),
  );
  async function load() {
    const { findings, unreadable, health } = await json(address("findings", subject), { signal }).catch((error) => {
      if (!signal.aborted) setHealth([]);
      listener?.([]);
      throw error;
    });
    setHealth(health);
    listener?.(findings);
    const roots = new Set(findings.filter((one) => !one.caused_by).map((one) => keyOf(one.object)));
    const causes = findings.filter((one) => !one.caused_by || !roots.has(keyOf(one.caused_by)));
    const symptomsOf = ({ object }) => findings.filter((one) => keyOf(one.caused_by) === keyOf(object));
    const unread = [...new Set(unreadable.map((one) => one.source))];
    const named = unread.slice(0, MOST_UNREAD).join(", ");
    const rest = unread.length > MOST_UNREAD ? ` and ${unread.length - MOST_UNREAD} more` : "";
    const refusal = unreadable.find(
      (one) => one.source === "Pod" && [subject.namespace ?? "", ""].includes(one.namespace),
    );
    const verdict = unread.length
      ? element("p", { class: "card partly-well" }, "No problems found in what could be checked")
      : element("p", { class: "card all-well" }, icon("check"), "No problems found");
    return [
      causes.length > 0 && element("h2", {}, count(causes.length, "problem")),
      causes.slice(0, MOST_FINDINGS).map((one) => findingOf(one, symptomsOf(one))),
      causes.length > MOST_FINDINGS &&
        element("p", {}, `"sextant why" lists the other ${causes.length - MOST_FINDINGS}.`),
      refusal && problem(`Problems cannot be found without reading the pods: ${refusal.reason}`),
      isOverview && !causes.length && !refusal && verdict,
      unread.length > 0 &&
        element("p", { class: "quiet unread" }, `Not checked, for lack of rights or an answer: ${named}${rest}.`),
    ];
  }
  signal.addEventListener("abort", () => setHealth([]));
  poll(10, signal, () => show(node, load, refill));
  return node;
}
