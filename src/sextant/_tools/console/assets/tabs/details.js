// An object's problems, containers, addresses, facts, data, conditions, owner tree and events.
import { addressLinks, leadingTo, servicesOf } from "../addresses.js";
import { ifAbsent, kubernetes, TABLE } from "../api.js";
import { containerCards, decoded } from "../containers.js";
import { problems } from "../findings.js";
import { kindOf, kinds, linkTo, pageOf, pathOf, pathTo } from "../kinds.js";
import { podTemplateOf } from "../pods.js";
import { rowStatus } from "../status.js";
import {
  address,
  card,
  code,
  disclosure,
  element,
  link,
  pairs,
  poll,
  problem,
  quiet,
  refill,
  row,
  show,
  state,
  table,
  value,
} from "../ui/dom.js";
import { ago } from "../ui/format.js";
import { taskTable } from "../views/pipelines.js";
import { watch } from "../watch.js";

const OWNED = [
  "deployments.apps",
  "statefulsets.apps",
  "daemonsets.apps",
  "replicasets.apps",
  "jobs.batch",
  "taskruns.tekton.dev",
  "pods",
  "services",
  "endpointslices.discovery.k8s.io",
  "configmaps",
  "persistentvolumeclaims",
];
const MOST_CHILDREN = 50;
/** Fields that matter to controllers only. The YAML has them. */
const BOOKKEEPING = new Set([
  "collisionCount",
  "enableServiceLinks",
  "fullyLabeledReplicas",
  "observedGeneration",
  "preemptionPolicy",
  "progressDeadlineSeconds",
  "revisionHistoryLimit",
  "serviceAccount",
]);
const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"; // a Secret's has its data

export const eventTime = (event) =>
  event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp;

/** Shows the events of a namespace that `concerns` accepts. @param {AbortSignal} signal */
export function events(namespace, fieldSelector, signal, concerns = (_event) => true) {
  const content = element("div");
  const cells = (event) => [
    state(event.type ?? "Normal"),
    element("b", {}, event.reason),
    [event.message, event.count > 1 && quiet(` (${event.count} times)`)],
    value(ago(eventTime(event))),
  ];
  watch(pathTo("events", namespace), { fieldSelector, signal }, ({ items, error }) => {
    const own = items.filter(concerns).sort((a, b) => eventTime(b).localeCompare(eventTime(a)));
    refill(
      content,
      problem(error) ||
        (own.length ? table(["Type", "Reason", "Message", "Last seen"], own, cells, 15) : quiet("None.")),
    );
  });
  return card("Events", content);
}

/** The object's topmost owner and all that it owns. @param {import("../views/object.js").Tab} tab */
export function ownerTree({ kind, object, signal }) {
  const { namespace } = object.metadata;
  async function rowsOf(owned) {
    const found = await kubernetes(address(pathOf(owned, namespace), { limit: 5000 }), { accept: TABLE, signal }).catch(
      ifAbsent({}),
    );
    return (found.rows ?? []).map((one) => ({
      kind: owned,
      metadata: one.object.metadata,
      status: rowStatus(found.columnDefinitions, one.cells),
    }));
  }
  async function load() {
    const owners = [{ kind, metadata: object.metadata }];
    while (owners.length < 8) {
      const [reference] = owners[0].metadata.ownerReferences ?? [];
      const above = reference && kindOf(reference);
      const owner =
        above && (await kubernetes(pathOf(above, namespace, reference.name), { signal }).catch(ifAbsent(null)));
      if (!owner) break;
      owners.unshift({ kind: above, metadata: owner.metadata });
    }
    const listed = (await Promise.all(OWNED.filter((id) => kinds.has(id)).map((id) => rowsOf(kinds.get(id))))).flat();
    const all = new Map([...owners, ...listed].map((one) => [one.metadata.uid, one]));
    function branch(uid) {
      const { kind: own, metadata, status } = all.get(uid);
      all.delete(uid); // owners may form a cycle
      const children = [...all].filter(([, one]) => one.metadata.ownerReferences?.some((owner) => owner.uid === uid));
      const name =
        uid === object.metadata.uid ? element("b", {}, metadata.name) : link(pageOf(own, metadata), metadata.name);
      const below = children.slice(0, MOST_CHILDREN).map(([child]) => all.has(child) && branch(child));
      const rest =
        children.length > MOST_CHILDREN && element("li", {}, quiet(`and ${children.length - MOST_CHILDREN} more`));
      return element("li", {}, row(quiet(own.kind), name, status), below.length > 0 && element("ul", {}, below, rest));
    }
    return element("ul", { class: "tree" }, branch(owners[0].metadata.uid));
  }
  const content = element("div");
  poll(5, signal, () => show(content, load, refill));
  return card("Owner tree", content);
}

const scalars = (fields) =>
  Object.fromEntries(
    Object.entries(fields ?? {})
      .filter(([key, one]) => !BOOKKEEPING.has(key) && one !== undefined && typeof one !== "object")
      .map(([key, one]) => [key, String(one)]),
  );

/** A field's name as a label: podIP becomes Pod IP. @param {string} name */
function labelOf(name) {
  const words = name.replace(
    /(?<=[a-z])[A-Z]+/g,
    (capitals) => ` ${capitals.length > 1 ? capitals : capitals.toLowerCase()}`,
  );
  return words.charAt(0).toUpperCase() + words.slice(1);
}

function facts({ metadata, spec, status, type }) {
  const labels = Object.entries(metadata.labels ?? {}).map((pair) => code(pair.join("=")));
  const { [LAST_APPLIED]: _, ...annotations } = metadata.annotations ?? {};
  const fields = {
    created: ago(metadata.creationTimestamp),
    labels: labels.length > 0 && element("div", { class: "row labels" }, labels),
    annotations:
      Object.keys(annotations).length > 0 &&
      disclosure(Object.keys(annotations).length, () => pairs(annotations, "mono")),
    ...scalars({ type, ...spec, ...status }),
    ...(spec?.nodeName && { nodeName: linkTo({ kind: "Node", name: spec.nodeName }, spec.nodeName) }),
  };
  return card("Summary", pairs(Object.fromEntries(Object.entries(fields).map(([name, one]) => [labelOf(name), one]))));
}

function data({ kind, data: entries = {}, metadata }) {
  const shown = (text) =>
    kind === "Secret"
      ? disclosure("Reveal", () => element("pre", {}, decoded(text)), { "data-version": metadata.resourceVersion })
      : element("pre", {}, text);
  return card("Data", pairs(Object.fromEntries(Object.entries(entries).map(([key, text]) => [key, shown(text)]))));
}

/** The Services that lead to an object, with their addresses. @param {import("../views/object.js").Tab} tab */
function addresses({ object, signal }) {
  const cells = (service) => [
    linkTo({ ...service, kind: "Service" }, service.name),
    service.inside.map((text) => element("div", {}, code(text))),
    addressLinks(object, [service]).map((one) => element("div", {}, one)),
  ];
  async function load() {
    const services = leadingTo(object, await servicesOf(object.metadata.namespace, signal));
    return (
      services.length > 0 && card("Addresses", table(["Service", "In the cluster", "From outside"], services, cells))
    );
  }
  const content = element("div", { class: "stacked" });
  poll(15, signal, () => show(content, load, refill));
  return content;
}

/** The cards of an object's containers, kept current. @param {import("../views/object.js").Tab} tab */
function containers({ follow, signal }) {
  const content = element("div");
  let shown = Promise.resolve();
  follow((object) => {
    shown = shown.then(() => show(content, () => containerCards(object, signal), refill));
  });
  return content;
}

/** @param {import("../views/object.js").Tab} tab */
export default function details(tab) {
  const {
    kind,
    object: { metadata },
    follow,
    signal,
  } = tab;
  const [summary, rest] = [element("div"), element("div")];
  follow((object) => {
    const conditions = Array.isArray(object.status?.conditions) ? object.status.conditions : [];
    refill(summary, facts(object));
    refill(
      rest,
      ["secrets", "configmaps"].includes(kind.id) && data(object),
      conditions.length > 0 &&
        card(
          "Conditions",
          table(["Type", "Status", "Reason", "Message"], conditions, (one) => [
            one.type,
            one.status,
            one.reason,
            one.message,
          ]),
        ),
    );
  });
  return [
    problems({ namespace: metadata.namespace, kind: kind.kind, group: kind.group, name: metadata.name }, signal),
    kind.id === "pipelineruns.tekton.dev" && taskTable(tab),
    (podTemplateOf(tab.object) || kind.id === "services") && addresses(tab),
    podTemplateOf(tab.object) && containers(tab),
    element("div", { class: "columns" }, summary, element("div", {}, ownerTree(tab))),
    rest,
    events(
      metadata.namespace,
      `involvedObject.kind=${kind.kind}`,
      signal,
      (event) => event.involvedObject.name === metadata.name,
    ),
  ];
}
