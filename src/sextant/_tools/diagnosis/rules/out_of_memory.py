"""A container was killed for using too much memory."""

import re
from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._tools.diagnosis.calls import command_line, environment
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import Container, failed_exit, log_of, pod_finding, quote_log, troubled_containers
from sextant._tools.diagnosis.snapshot import Snapshot

_HEAP = re.compile(r"-Xmx(\d+)([mMgG])\b|--max[-_]old[-_]space[-_]size=(\d+)")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for container in snapshot.derived(troubled_containers):
        if failed_exit(snapshot, container).get("reason") != "OOMKilled":
            continue
        limit = container.limit("memory")
        cause = f"{container.title} ran out of memory (OOMKilled)"
        if limit:
            cause = f"{cause} at its limit of {limit}"
            step = "Raise resources.limits.memory, or make it use less."
            if reason := _oversized_heap(snapshot, container, limit):
                cause = f"{cause}, probably because {reason}"
                step = "Keep the heap well below the limit, or raise the limit."
        else:
            cause = f"{cause}: it has no limit, so the node or pod was full"
            step = "Request the memory that it needs."
        status = f"OOMKilled, restarts: {container.status.get('restartCount', 0)}"
        evidence = [Evidence("status", status, ObjectRef.of(container.pod), container.name)]
        evidence += [*(Evidence("spec", hint) for hint in _hints(container)), *quote_log(log_of(snapshot, container))]
        yield pod_finding(snapshot, container.pod, cause, step, evidence)


def _oversized_heap(snapshot: Snapshot, container: Container, limit: str) -> str:
    """Name the option of Java or Node.js that lets the heap grow to the container's limit or beyond, if any."""
    options = " ".join([*environment(snapshot, container).values(), command_line(container)])
    for heap in list(_HEAP.finditer(options))[-1:]:
        size = int(heap[1] or heap[3]) << (30 if heap[2] in ("g", "G") else 20)
        return f"{heap[0]} lets its heap alone take that much" if size >= Quantity.parse(limit).value() else ""
    is_unaware = "-XX:-UseContainerSupport" in options
    return "-XX:-UseContainerSupport makes the JVM size its heap from the node's memory" if is_unaware else ""


def _hints(container: Container) -> Iterator[str]:
    defaults = meta.annotations(container.pod).get("kubernetes.io/limit-ranger", "")
    if any(part.endswith(f"memory limit for {container.title}") for part in defaults.split(";")):
        yield "the limit is the default of the namespace's LimitRange"
    mounted = {mount["name"] for mount in container.mounts}
    for volume in container.pod["spec"].get("volumes") or ():
        if volume["name"] in mounted and (volume.get("emptyDir") or {}).get("medium") == "Memory":
            yield f"the files in volume {volume['name']} count as its memory: the emptyDir has the medium Memory"
