// Pipeline runs, newest first, each with the state of its tasks.
import { discover, kinds, linkTo, pageOfReference, pathTo } from "../kinds.js";
import { objectStatus } from "../status.js";
import { card, element, empty, heading, link, problem, quiet, refill, row, state, table, value } from "../ui/dom.js";
import { ago, duration, unixTime } from "../ui/format.js";
import { watch } from "../watch.js";

const newestFirst = (a, b) => b.metadata.creationTimestamp.localeCompare(a.metadata.creationTimestamp);

const messageOf = (status) => status?.conditions?.find((one) => one.type === "Succeeded")?.message;

function durationOf(status) {
  const end = status?.completionTime ? unixTime(status.completionTime) : Date.now() / 1000;
  return status?.startTime && duration(end - unixTime(status.startTime));
}

/** Returns a PipelineRun's tasks in the order of their start, followed by the skipped ones. */
function tasksOf({ metadata, status }, taskRuns) {
  const own = taskRuns.filter((one) => one.metadata.ownerReferences?.some(({ uid }) => uid === metadata.uid));
  const started = own
    .sort((a, b) => newestFirst(b, a))
    .map((one) => ({
      name: one.metadata.labels?.["tekton.dev/pipelineTask"] ?? one.metadata.name,
      badge: objectStatus("TaskRun", one) ?? state("Pending"),
      message: messageOf(one.status),
      time: durationOf(one.status),
      log: pageOfReference({ ...one.metadata, kind: "TaskRun" }, { tab: "logs" }),
    }));
  const skipped = (status?.skippedTasks ?? []).map(({ name, reason }) => ({
    name,
    badge: state("Skipped"),
    message: reason,
  }));
  return [...started, ...skipped];
}

/** The tasks of one PipelineRun, live. @param {import("./object.js").Tab} tab */
export function taskTable({ object, follow, signal }) {
  const content = element("div");
  let [run, taskRuns] = [object, { items: /** @type {any[]} */ ([]), error: "" }];
  const cells = ({ name, badge, message, time, log }) => [
    name,
    badge,
    message,
    value(time),
    value(log && link(log, "Open the log")),
  ];
  function update() {
    const tasks = tasksOf(run, taskRuns.items);
    const head = ["Task", "Status", "Message", "Duration", ""];
    refill(content, problem(taskRuns.error) || (tasks.length ? table(head, tasks, cells) : quiet("None has started.")));
  }
  follow((changed) => {
    run = changed;
    update();
  });
  const labelSelector = `tekton.dev/pipelineRun=${object.metadata.name}`;
  watch(pathTo("taskruns.tekton.dev", object.metadata.namespace), { labelSelector, signal }, (collection) => {
    taskRuns = collection;
    update();
  });
  return card("Tasks", content);
}

/** @param {import("../router.js").View} view */
export default async function pipelines({ namespace, signal }) {
  await discover();
  if (!kinds.has("pipelineruns.tekton.dev"))
    return [
      heading("Pipeline runs"),
      empty("This cluster has no pipelines", '"sextant up --with pipelines" adds them.'),
    ];
  const content = element("div");
  const found = {
    pipelineruns: { items: /** @type {any[]} */ ([]), error: "" },
    taskruns: { items: /** @type {any[]} */ ([]), error: "" },
  };
  function task({ name, badge, log }) {
    badge.textContent = `${name}: ${badge.textContent}`;
    return link(log, badge);
  }
  function cells({ metadata, status }) {
    const tasks = tasksOf({ metadata, status }, found.taskruns.items);
    return [
      linkTo({ ...metadata, kind: "PipelineRun" }, metadata.name),
      metadata.namespace,
      objectStatus("PipelineRun", { metadata, status }),
      tasks.length ? row(tasks.map(task)) : quiet(messageOf(status)),
      value(durationOf(status)),
      value(ago(metadata.creationTimestamp)),
    ];
  }
  for (const plural of Object.keys(found)) {
    watch(pathTo(`${plural}.tekton.dev`, namespace), { signal }, (collection) => {
      found[plural] = collection;
      const { items, error } = found.pipelineruns;
      refill(
        content,
        !error && problem(found.taskruns.error),
        problem(error) ||
          (items.length
            ? card(
                "",
                table(
                  ["Run", "Namespace", "Status", "Tasks", "Duration", "Started"],
                  items.sort(newestFirst),
                  cells,
                  50,
                ),
              )
            : empty("No pipeline runs", "Create a PipelineRun, and it appears here.")),
      );
    });
  }
  return [heading("Pipeline runs"), content];
}
