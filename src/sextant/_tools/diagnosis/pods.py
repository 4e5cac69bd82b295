"""Views of pods and containers that the rules and the collector share."""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.docker_annotations import STAYS_COMPLETED, annotation
from sextant._shared.kube.kinds.docker_restarts import is_stopped, requested_run, stays_exited
from sextant._shared.kube.kinds.projects import ONE_OFF_LABEL
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef, Severity
from sextant._tools.diagnosis.known_images import usual_ports
from sextant._tools.diagnosis.outcomes import REPETITIONS
from sextant._tools.diagnosis.snapshot import LogAnalysis, LogTail, Snapshot, group, last_seen
from sextant._tools.diagnosis.wording import kubectl, shorten

RECENT_SECONDS = 600
MOUNT_FAILURES = ("FailedMount", "FailedAttachVolume", "FailedMapVolume")
SETUP_FAILURES = (*MOUNT_FAILURES, "FailedCreatePodSandBox", "NetworkNotReady", "FailedPrepareDynamicResources")
_WORKER_LIFE_SECONDS = 120
_SINGLE_RESTART_SECONDS = 60
_LOG_LINES = 6
_BUILT_IN_OWNERS = frozenset({"ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"})


@dataclass(frozen=True, slots=True)
class Container:
    """A container's spec and status. ``is_init`` is false for a sidecar, which is an init container that stays."""

    pod: JSONObject
    spec: JSONObject
    status: JSONObject
    is_init: bool

    @property
    def name(self) -> str:
        return str(self.spec["name"])

    @property
    def title(self) -> str:
        return f"init container {self.name}" if self.is_init else f"container {self.name}"

    @property
    def image_name(self) -> str:
        """The image's name without its registry, path, tag and digest."""
        return str(self.spec.get("image", "")).rpartition("/")[2].partition("@")[0].partition(":")[0]

    @property
    def is_store(self) -> bool:
        """Whether its image is that of a well-known database or broker."""
        return bool(usual_ports(self.image_name))

    @property
    def logs_command(self) -> str:
        return kubectl("logs", ObjectRef.of(self.pod), f"-c {self.name}")

    @property
    def mounts(self) -> list[JSONObject]:
        return self.spec.get("volumeMounts") or []

    @property
    def ports(self) -> list[int]:
        return [port["containerPort"] for port in self.spec.get("ports") or ()]

    def limit(self, resource: str) -> str | None:
        limits: dict[str, str] = (self.spec.get("resources") or {}).get("limits") or {}
        return limits.get(resource)

    def probe(self, kind: str) -> JSONObject:
        return self.spec.get(f"{kind}Probe") or {}

    @property
    def waiting(self) -> JSONObject:
        return self._state("state", "waiting")

    @property
    def running(self) -> JSONObject:
        return self._state("state", "running")

    @property
    def terminated(self) -> JSONObject:
        return self._state("state", "terminated")

    @property
    def last_exit(self) -> JSONObject:
        return self.terminated or self._state("lastState", "terminated")

    def _state(self, field: str, state: str) -> JSONObject:
        return (self.status.get(field) or {}).get(state) or {}


@dataclass(frozen=True, slots=True)
class Reference:
    """A pod's required reference to a Secret, ConfigMap or claim. ``place`` tells the reader where in the spec it is.

    It is in a ``volume``, or else in a ``container``: in one ``variable``, or in envFrom if that is empty.
    """

    target: ObjectRef
    place: str
    key: str = ""
    is_optional: bool = False
    volume: str = ""
    container: str = ""
    variable: str = ""


def status_of(obj: JSONObject) -> JSONObject:
    return obj.get("status") or {}


def phase(pod: JSONObject) -> str:
    return str(status_of(pod).get("phase", "Pending"))


def is_ready(pod: JSONObject) -> bool:
    return bool(condition(pod, "Ready", "True"))


def is_live(pod: JSONObject) -> bool:
    """Whether the pod has neither finished nor been deleted."""
    return phase(pod) not in ("Succeeded", "Failed") and not meta.deletion_timestamp(pod)


def containers(pod: JSONObject) -> list[Container]:
    found = []
    for specs, statuses in (("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")):
        by_name = {status["name"]: status for status in status_of(pod).get(statuses) or ()}
        for spec in pod["spec"].get(specs) or ():
            is_init = specs == "initContainers" and spec.get("restartPolicy") != "Always"
            found.append(Container(pod, spec, by_name.get(spec["name"], {}), is_init))
    return found


def is_meshed(pod: JSONObject) -> bool:
    is_ambient = meta.annotations(pod).get("ambient.istio.io/redirection") == "enabled"
    return is_ambient or any(container.name == "istio-proxy" for container in containers(pod))


def declared_ports(pod: JSONObject) -> list[JSONObject]:
    return [port for container in containers(pod) for port in container.spec.get("ports") or ()]


def probe_action(probe: JSONObject) -> JSONObject:
    """Return the part of a probe that names a port; nothing for a command."""
    return probe.get("httpGet") or probe.get("tcpSocket") or probe.get("grpc") or {}


def port_number(pod: JSONObject, port: int | str) -> int | None:
    """Resolve a port that may be the name of a container port; None if the pod has no such name."""
    if isinstance(port, int) or port.isdecimal():
        return int(port)
    return next((known["containerPort"] for known in declared_ports(pod) if known.get("name") == port), None)


def workload(snapshot: Snapshot, obj: JSONObject) -> ObjectRef:
    """Return the object whose spec one edits to change ``obj``: its outermost built-in controller, or itself."""
    owners = [owner for owner in snapshot.owners(obj) if owner.kind in _BUILT_IN_OWNERS or _is_service(owner)]
    return owners[-1] if owners else ObjectRef.of(obj)


def _is_service(owner: ObjectRef) -> bool:
    """Whether an owner is a core Service, which stands for a Compose service that runs as containers."""
    return (owner.kind, owner.group) == ("Service", "")


def run_seconds(snapshot: Snapshot, ended: JSONObject) -> float:
    return max(snapshot.age(ended.get("startedAt")) - snapshot.age(ended.get("finishedAt")), 0)


def is_superseded(snapshot: Snapshot, job: JSONObject) -> bool:
    """Whether the Job has succeeded, or a later run of its CronJob has."""
    if condition(job, "Complete", "True") or condition(job, "SuccessCriteriaMet", "True"):
        return True
    parent = next(filter(None, map(snapshot.find, snapshot.owners(job))), {})
    return bool(status_of(parent).get("lastSuccessfulTime", "") > (meta.creation_timestamp(job) or ""))


def is_on_lost_node(snapshot: Snapshot, pod: JSONObject) -> bool:
    """Whether the pod's node has stopped reporting, so that a request to its kubelet would only wait for a timeout."""
    node = snapshot.get("Node", "", pod["spec"].get("nodeName", ""))
    return bool(node and condition(node, "Ready", "Unknown"))


def current_pods(snapshot: Snapshot) -> list[JSONObject]:
    """Return the pods whose failure matters now: not those that succeeded, are being deleted or were replaced."""
    return [pod for pod in snapshot.all("Pod") if _matters(snapshot, pod) and ONE_OFF_LABEL not in meta.labels(pod)]


def troubled_pods(snapshot: Snapshot) -> list[JSONObject]:
    """Return the current pods that are not ready, or had a container restarted recently."""
    return [
        pod
        for pod in snapshot.derived(current_pods)
        if not is_ready(pod) or any(failed_exit(snapshot, container) for container in containers(pod))
    ]


def troubled_containers(snapshot: Snapshot) -> list[Container]:
    return [container for pod in snapshot.derived(troubled_pods) for container in containers(pod)]


def replica_groups(snapshot: Snapshot) -> list[list[JSONObject]]:
    """Group the current pods by controller. Each group's first pod is its most troubled and stands for the others."""
    pods = sorted(snapshot.derived(current_pods), key=lambda pod: (is_ready(pod), -_restarts(pod), meta.name(pod)))
    return list(group((next(iter(snapshot.owners(pod)), ObjectRef.of(pod)), pod) for pod in pods).values())


def sample_containers(snapshot: Snapshot) -> list[tuple[Container, tuple[ObjectRef, ...]]]:
    """Return the containers of each group's first pod, with the group's pods."""
    groups = snapshot.derived(replica_groups)
    return [(container, tuple(map(ObjectRef.of, pods))) for pods in groups for container in containers(pods[0])]


def restart_obstacles(snapshot: Snapshot, pod: JSONObject) -> list[JSONObject]:
    """Return the events that say why a pod that has run cannot be set up again, as after a reboot without its disk."""
    failures = snapshot.events(pod, *SETUP_FAILURES)
    if not failures or not is_live(pod):
        return []
    members = containers(pod)
    has_run = any(one.last_exit or one.status.get("restartCount") for one in members)
    reasons = {one.waiting.get("reason") for one in members}
    if not has_run or any(one.running for one in members) or reasons - {None, "ContainerCreating", "PodInitializing"}:
        return []
    progress = [last_seen(event) for event in snapshot.events(pod, "Pulling")]
    progress += [one.last_exit.get("finishedAt", "") for one in members]
    idle_seconds = min((snapshot.age(time) for time in progress if time), default=math.inf)
    return [event for event in failures if snapshot.age(last_seen(event)) < idle_seconds]


def failed_exit(snapshot: Snapshot, container: Container) -> JSONObject:
    """Return the container's last termination if it was a failure from which it has not recovered, else {}.

    A container has recovered once it is ready and has run clearly longer than the failed run did, or for a minute after
    its only restart.
    """
    ended = container.last_exit
    policy = container.spec.get("restartPolicy") or container.pod["spec"].get("restartPolicy", "Always")
    if (
        not ended
        or has_ended_as_asked(container)
        or (ended.get("exitCode") == 0 and (container.is_init or policy != "Always"))
    ):
        return {}
    if container.waiting.get("reason", "CrashLoopBackOff") not in ("CrashLoopBackOff", "RunContainerError"):
        return {}
    if container.spec.get("restartPolicy") == "Always" and not is_live(container.pod):
        return {}  # a sidecar is stopped when its pod ends
    if not container.running:
        return {} if restart_obstacles(snapshot, container.pod) else ended
    uptime = snapshot.age(container.running.get("startedAt"))
    lasted = run_seconds(snapshot, ended)
    if ended.get("reason") == "OOMKilled":
        return ended if uptime < RECENT_SECONDS else {}
    if ended.get("exitCode") == 0 and lasted >= _WORKER_LIFE_SECONDS and _is_recycled(snapshot, container):
        return {}
    recreated = snapshot.events(container.pod, "SandboxChanged")
    if recreated and snapshot.age(last_seen(recreated[-1])) <= snapshot.age(ended.get("finishedAt")):
        return {}  # it was stopped with its sandbox, as when the node shuts down
    is_repeated = container.status.get("restartCount", 0) > 1 or ended.get("exitCode") in (137, 143)
    is_suspect = is_repeated or not container.status.get("ready") or lasted > 2
    if ended.get("reason") == "Unknown" or (ended.get("exitCode") == 0 and not is_suspect):
        return {}  # the node was restarted, or the container was replaced in place
    limit = RECENT_SECONDS if is_repeated or not container.status.get("ready") else _SINGLE_RESTART_SECONDS
    return ended if is_suspect and uptime < min(2 * lasted + 3, limit) else {}


def has_ended_as_asked(container: Container) -> bool:
    """Whether a project's container was stopped or restarted by its user, or has succeeded and is not to run again."""
    pod = container.pod
    restarts = container.status.get("restartCount", 0)
    if is_stopped(pod) or (container.running and 0 < restarts == requested_run(pod, container.name)):
        return True
    may_finish = bool(annotation(pod, STAYS_COMPLETED)) or stays_exited(pod, container.name, 0, restarts)
    return may_finish and container.last_exit.get("exitCode") == 0


def _is_recycled(snapshot: Snapshot, container: Container) -> bool:
    """Whether a ready container had worked and then ended by itself, as queue workers do after so many tasks."""
    has_worked = analysis_of(snapshot, container).shows_work(REPETITIONS)
    return bool(has_worked and container.status.get("ready")) and not container_events(snapshot, container, "Killing")


def container_events(snapshot: Snapshot, container: Container, *reasons: str) -> list[JSONObject]:
    """Return the pod's events with one of ``reasons``, without those about its other containers."""
    own = f"{{{container.name}}}"
    events = snapshot.events(container.pod, *reasons)
    return [event for event in events if (event["involvedObject"].get("fieldPath") or own).endswith(own)]


def references(pod: JSONObject) -> Iterator[Reference]:
    """Yield the pod's references to Secrets, ConfigMaps and claims, one for each key that it names."""
    namespace = meta.namespace(pod)

    def refer(kind: str, source: JSONObject | None, place: str, **names: str) -> Iterator[Reference]:
        if source:
            name = source.get("name") or source.get("secretName") or source.get("claimName") or ""
            for key in [item["key"] for item in source.get("items") or ()] or [source.get("key", "")]:
                yield Reference(ObjectRef(kind, namespace, name), place, key, bool(source.get("optional")), **names)

    for volume in pod["spec"].get("volumes") or ():
        in_volume = {"place": f"volume {volume['name']}", "volume": volume["name"]}
        yield from refer("PersistentVolumeClaim", volume.get("persistentVolumeClaim"), **in_volume)
        if "ephemeral" in volume:
            claim = ObjectRef("PersistentVolumeClaim", namespace, f"{meta.name(pod)}-{volume['name']}")
            yield Reference(claim, is_optional=True, **in_volume)
        for source in (volume, *((volume.get("projected") or {}).get("sources") or ())):
            yield from refer("Secret", source.get("secret"), **in_volume)
            yield from refer("ConfigMap", source.get("configMap"), **in_volume)
    for container in containers(pod):
        for variable in container.spec.get("env") or ():
            source = variable.get("valueFrom") or {}
            place = f"variable {variable['name']} of {container.title}"
            yield from refer(
                "Secret", source.get("secretKeyRef"), place, container=container.name, variable=variable["name"]
            )
            yield from refer(
                "ConfigMap", source.get("configMapKeyRef"), place, container=container.name, variable=variable["name"]
            )
        for source in container.spec.get("envFrom") or ():
            place = f"envFrom of {container.title}"
            yield from refer("Secret", source.get("secretRef"), place, container=container.name)
            yield from refer("ConfigMap", source.get("configMapRef"), place, container=container.name)


def pull_secrets(pod: JSONObject) -> list[ObjectRef]:
    names = (entry.get("name") for entry in pod["spec"].get("imagePullSecrets") or ())
    return [ObjectRef("Secret", meta.namespace(pod), name) for name in names if name]


def required_references(pod: JSONObject) -> Iterator[Reference]:
    """Yield what the pod cannot start without. A kubelet skips unmounted volumes; the scheduler needs all claims."""
    mounted = {mount["name"] for container in containers(pod) for mount in container.mounts}
    volumes = [
        one for one in pod["spec"].get("volumes") or () if one["name"] in mounted or "persistentVolumeClaim" in one
    ]
    return (used for used in references(pod | {"spec": pod["spec"] | {"volumes": volumes}}) if not used.is_optional)


def volume_source(pod: JSONObject, volume: str) -> tuple[str, str, JSONObject]:
    """Return the kind and name of the ConfigMap or Secret behind a volume, and its settings; empty for others."""
    found: JSONObject = next((known for known in pod["spec"].get("volumes") or () if known["name"] == volume), {})
    for kind, field, name in (("ConfigMap", "configMap", "name"), ("Secret", "secret", "secretName")):
        if source := found.get(field):
            return kind, source.get(name, ""), source
    return "", "", {}


def volume_files(snapshot: Snapshot, pod: JSONObject, volume: str) -> dict[str, str]:
    """Map the files of a ConfigMap's or a Secret's volume to their keys."""
    kind, name, source = volume_source(pod, volume)
    obj = snapshot.get(kind, meta.namespace(pod), name) or {}
    keys = (*(obj.get("data") or ()), *(obj.get("binaryData") or ()))
    return {item["path"]: item["key"] for item in source.get("items") or ()} or {key: key for key in keys}


def log_of(snapshot: Snapshot, container: Container) -> LogTail | None:
    """Return the container's log: that of its failed run if it has been restarted since."""
    tails = [tail for tail in snapshot.logs_of(container.pod) if tail.container == container.name and tail.lines]
    return max(tails, key=lambda tail: tail.previous, default=None)


def analysis_of(snapshot: Snapshot, container: Container) -> LogAnalysis:
    """Return what a container's log shows; nothing if it was not read."""
    tail = log_of(snapshot, container)
    return (tail and tail.analysis) or LogAnalysis()


def shows_progress(snapshot: Snapshot, container: Container) -> bool:
    """Whether a container has started recently, and logs repeated successes and no trouble."""
    is_recent = snapshot.age(container.running.get("startedAt")) < RECENT_SECONDS
    return is_recent and analysis_of(snapshot, container).shows_work(REPETITIONS)


def quote_log(tail: LogTail | None, line: str = "") -> tuple[Evidence, ...]:
    """Return ``line`` of the log as evidence, or else its deciding or last lines."""
    if tail is None:
        return ()
    lines = [line] if line else tail.deciding or list(dict.fromkeys(reversed(tail.lines)))[:_LOG_LINES][::-1]
    text = "\n".join(text if len(text) <= 400 else shorten(text, 400) for text in lines)
    return (Evidence("log", text, tail.pod, tail.container, tail.previous),)


def pod_finding(
    snapshot: Snapshot,
    pod: JSONObject,
    cause: str,
    next_step: str,
    evidence: Iterable[Evidence] = (),
    *,
    depends_on: Iterable[ObjectRef] = (),
    severity: Severity = "error",
) -> Finding:
    """Return a finding that blames the pod's workload. Those of several replicas with the same cause are merged."""
    dependencies = (*depends_on, *revision_of(pod))
    affected = (ObjectRef.of(pod),)
    return Finding(
        workload(snapshot, pod), cause, next_step, tuple(evidence), affected, severity, depends_on=dependencies
    )


def revision_of(pod: JSONObject) -> tuple[ObjectRef, ...]:
    """Return the ControllerRevision from which a StatefulSet's pod was made; nothing for other pods."""
    labels = meta.labels(pod)
    if "statefulset.kubernetes.io/pod-name" not in labels:
        return ()
    return (ObjectRef("ControllerRevision", meta.namespace(pod), labels.get("controller-revision-hash", ""), "apps"),)


def _restarts(pod: JSONObject) -> int:
    return sum(container.status.get("restartCount", 0) + bool(container.terminated) for container in containers(pod))


def _is_retried(snapshot: Snapshot, job: JSONObject, failed: JSONObject) -> bool:
    """Whether a Job's failed pod has a successor that has succeeded, or has run clearly longer than it did.

    In a parallel Job a later pod may do other work, so its failures must not outnumber its successes either.
    """
    status = status_of(job)
    is_parallel = (job["spec"].get("parallelism") or 1) > 1
    if condition(job, "Failed", "True") or (is_parallel and status.get("failed", 0) > status.get("succeeded", 0)):
        return False
    created = meta.creation_timestamp(failed) or ""
    later = (pod for pod in snapshot.owned_of_kind(job, "Pod") if (meta.creation_timestamp(pod) or "") > created)
    if any(phase(pod) == "Succeeded" for pod in later):
        return True
    lasted = max(run_seconds(snapshot, container.terminated) for container in containers(failed))
    running = (one.running for pod in snapshot.owned_of_kind(job, "Pod") if is_ready(pod) for one in containers(pod))
    return any(snapshot.age(run.get("startedAt")) > 2 * lasted + 3 for run in running)


def _matters(snapshot: Snapshot, pod: JSONObject) -> bool:
    if phase(pod) != "Failed" or meta.deletion_timestamp(pod):
        return is_live(pod)
    owners = snapshot.owners(pod)
    if not owners:
        return True
    if owners[0].kind == "Job":
        job = snapshot.find(owners[0])
        return not job or not (is_superseded(snapshot, job) or _is_retried(snapshot, job, pod))
    times = [found.get("lastTransitionTime") or "" for found in status_of(pod).get("conditions") or ()]
    failed_at = max([*times, meta.creation_timestamp(pod) or ""])
    return owners[0].kind in _BUILT_IN_OWNERS and snapshot.age(failed_at) < RECENT_SECONDS
