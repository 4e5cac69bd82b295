// The alerts that are firing or pending.
import { prometheus, session } from "../api.js";
import { linkTo } from "../kinds.js";
import { card, element, empty, heading, poll, quiet, refill, show, state, table } from "../ui/dom.js";
import { ago } from "../ui/format.js";
import { icon } from "../ui/icons.js";

const SUBJECTS = {
  pod: "Pod",
  deployment: "Deployment",
  statefulset: "StatefulSet",
  daemonset: "DaemonSet",
  job_name: "Job",
  node: "Node",
};

function subjectOf(labels) {
  const [label, kind] = Object.entries(SUBJECTS).find(([name]) => labels[name]) ?? [];
  return label && kind ? linkTo({ kind, name: labels[label], namespace: labels.namespace }) : (labels.instance ?? "");
}

const TEST = '"sextant alerts test"';
const requests = (suffix) =>
  `sum by (integration) (increase(alertmanager_notification_requests_${suffix}{job="alertmanager"}[15m]))`;
/** Why alerts may reach nobody, gravest first: a query that has a result in that case, a title and the remedy. */
const OBSTACLES = [
  [
    "max(prometheus_notifications_alertmanagers_discovered) == 0",
    "Alerts go nowhere: there is no Alertmanager",
    'Start the cluster with "sextant up --with alertmanager", or name your own in metrics.yaml.',
  ],
  ['max(up{job="alertmanager"}) == 0', "Alerts go nowhere: Alertmanager does not answer", '"sextant status" says why.'],
  [
    'min(alertmanager_config_last_reload_successful{job="alertmanager"}) == 0',
    "Alertmanager has refused its new configuration",
    `The previous one stays in use until it restarts. ${TEST} shows the error.`,
  ],
  [
    'max(alertmanager_integrations{job="alertmanager"}) == 0',
    "Alerts go nowhere: Alertmanager has no destination",
    `Fill in an example of alertmanager.yaml in the data directory, then run ${TEST}.`,
  ],
  [
    `${requests("failed_total")} > 0 >= ${requests("total")}`,
    "Alerts are not delivered: a destination has failed every attempt of the last 15 minutes",
    `${TEST} shows the error.`,
  ],
];

/** A notice if alerts reach nobody. Users who see only some namespaces get none. @param {AbortSignal} signal */
export async function deliveryNotice(signal) {
  const answers = await Promise.all(OBSTACLES.map(([query]) => prometheus("query", { query }, signal)));
  const [, title, remedy] = OBSTACLES.find((_, index) => answers[index].result.length) ?? [];
  return (
    title &&
    element("div", { class: "undelivered", role: "status" }, icon("alert"), element("b", {}, title), quiet(remedy))
  );
}

/** A table of the active alerts, or undefined if there is none. @param {string} namespace @param {AbortSignal} signal */
export async function alertTable(namespace, signal, page = 200) {
  const { alerts: all } = await prometheus("alerts", {}, signal);
  const found = all.filter(({ labels }) => !namespace || labels.namespace === namespace);
  found.sort((a, b) => a.state.localeCompare(b.state) || a.labels.alertname.localeCompare(b.labels.alertname));
  const cells = ({ labels, annotations, state: name, activeAt }) => [
    state(name),
    [
      element("b", {}, labels.alertname),
      element("div", { class: "quiet" }, annotations?.summary ?? annotations?.description),
    ],
    labels.severity,
    subjectOf(labels),
    element("time", {}, ago(activeAt)),
  ];
  return found.length ? table(["State", "Alert", "Severity", "Object", "Since"], found, cells, page) : undefined;
}

/** @param {import("../router.js").View} view */
export default function alerts({ namespace, signal }) {
  if (session.obstacles.prometheus)
    return [heading("Alerts"), empty("No alerts to show", quiet(session.obstacles.prometheus))];
  const content = element("div");
  async function load() {
    const [notice, active] = await Promise.all([deliveryNotice(signal), alertTable(namespace, signal)]);
    return [notice, active ? card("", active) : empty("No active alerts", "No alerting rule is firing or pending.")];
  }
  poll(10, signal, () => show(content, load, refill));
  return [heading("Alerts"), content];
}
