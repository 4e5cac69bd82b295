"""Computing a pod's next sync actions from its spec, runtime status, probe results and the time.

The computation is stateless, so it gives the same actions after an agent restart. Property-tested invariants: app
containers start only after all init containers are done, a container never has two running instances, a finished pod
never restarts, and repeated syncs converge. Upstream counterpart: kubelet's ``computePodActions``.
"""

from dataclasses import dataclass, field

from sextant._shared.cri.api import SHUTTING_DOWN
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds import docker_annotations
from sextant._shared.kube.kinds.docker_restarts import is_stopped, requested_run, stays_exited
from sextant._systems.kubernetes.node.pod.spec import (
    app_containers,
    container_hash,
    ephemeral_containers,
    init_containers,
    is_sidecar,
    restarts_after,
)
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, State

FINAL_PHASES = frozenset({"Succeeded", "Failed"})
FIRST_BACKOFF_SECONDS = 10.0
MAX_BACKOFF_SECONDS = 300.0
GOOD_RUN_SECONDS = 600.0
KEPT_DEAD_RUNS = 1
LOST_EXIT_CODE = 137
_KILLED_CODES = (137, 143)
"""The exit codes after SIGKILL and SIGTERM."""


@dataclass(frozen=True, slots=True)
class Probes:
    """Current probe and hook results, as sets of container ids. A container without probes is in none."""

    failed_liveness: frozenset[str] = frozenset()
    awaiting_startup: frozenset[str] = frozenset()
    not_ready: frozenset[str] = frozenset()
    in_post_start: frozenset[str] = frozenset()
    failed_post_start: frozenset[str] = frozenset()


NO_PROBES = Probes()


@dataclass(frozen=True, slots=True)
class Start:
    """A sync action that starts a container instance.

    ``attempt`` is its restart count, and ``streak`` the restarts since the back-off was last reset. ``replaces`` is the
    id of a created but never started instance to remove first.
    """

    name: str
    attempt: int
    streak: int = 0
    replaces: str = ""


@dataclass(frozen=True, slots=True)
class Kill:
    """A container to kill.

    ``cause`` names the probe whose grace period applies; ``is_outdated`` means its spec changed.
    ``grace_seconds`` is given if a user has stopped it.
    """

    id: str
    name: str
    reason: str
    cause: str = ""
    is_outdated: bool = False
    grace_seconds: int | None = None


@dataclass(slots=True)
class PodActions:
    """The actions of one pod sync, applied in order: kill containers, create the sandbox, start containers.

    ``waiting`` holds the back-off of containers whose restart is delayed.

    ``finish`` means that the pod has terminated, so its containers and sandbox are stopped permanently. ``failure`` is
    the reason and message if the node itself failed the pod. ``deadline`` is the pod's remaining active time, if
    limited.
    """

    kill: list[Kill] = field(default_factory=list)
    create_sandbox: bool = False
    sandbox_attempt: int = 0
    start: list[Start] = field(default_factory=list)
    waiting: dict[str, float] = field(default_factory=dict)
    finish: bool = False
    failure: tuple[str, str] | None = None
    deadline: float | None = None

    @property
    def is_idle(self) -> bool:
        return not (self.kill or self.create_sandbox or self.start or self.finish)


def compute(
    pod: JSONMapping, observed: RuntimePodStatus, probes: Probes, now: float, started: float | None = None
) -> PodActions:
    """Compute the sync actions of a pod that is not being deleted, like the kubelet's ``computePodActions``.

    ``observed`` is the pod's runtime status. ``started`` is its start time, from which ``activeDeadlineSeconds``
    counts.
    """
    if _is_final(pod) or has_ended(pod, observed):
        return PodActions(finish=True)
    left = _time_left(pod, now, started)
    if left is not None and left <= 0:
        text = "Pod was active on the node longer than the specified deadline"
        return PodActions(finish=True, failure=("DeadlineExceeded", text))
    sandbox = observed.sandbox
    if sandbox is None or not sandbox.is_ready:
        return _new_sandbox(pod, observed)
    if superseded := [run for run in observed.runs() if run.is_superseded and run.is_running]:
        return PodActions(
            [Kill(run.id, run.name, "All containers will be restarted") for run in superseded], deadline=left
        )
    planner = _Planner(pod, observed, probes, now, PodActions(deadline=left))
    planner.run()
    return planner.plan


def has_ended(pod: JSONMapping, observed: RuntimePodStatus) -> bool:
    """Whether all app containers exited, or an init container failed, with no restart due."""
    for init in init_containers(pod):
        run = observed.latest(init["name"])
        if not is_sidecar(init) and run is not None and run.has_failed and not _restarts(pod, init, run):
            return True
    return all(is_done(pod, container, observed.latest(container["name"])) for container in app_containers(pod))


def stays_completed(pod: JSONMapping, observed: RuntimePodStatus, run: Container) -> bool:
    """Whether a container has completed by itself, in a pod that asks to leave it so."""
    if not (_resumes(pod) or is_held(pod, observed, run.name)):
        return False
    if is_stopped(pod) or run.attempt < requested_run(pod, run.name):
        return False
    is_current = observed.sandbox is not None and observed.sandbox.is_ready and observed.sandbox.id == run.sandbox_id
    was_stopped = run.was_outdated or run.was_unhealthy or run.is_superseded
    is_app = any(container["name"] == run.name for container in app_containers(pod))
    counts = is_current or (_resumes(pod) and is_held(pod, observed, run.name))
    return is_app and counts and not was_stopped and run.state is State.EXITED and run.exit_code == 0


def is_held(pod: JSONMapping, observed: RuntimePodStatus, name: str) -> bool:
    """Whether an app container is not to be started, by the annotations of ``kinds.docker_restarts``."""
    has_policy = bool(docker_annotations.annotation(pod, docker_annotations.RESTART))
    if not (has_policy or is_stopped(pod)) or all(app["name"] != name for app in app_containers(pod)):
        return False
    if is_stopped(pod):
        return True
    run, sandbox = observed.latest(name), observed.sandbox
    is_current = run is not None and sandbox is not None and sandbox.is_ready and sandbox.id == run.sandbox_id
    if _resumes(pod) and not is_current and not _stays_ended(pod, name, run):
        return False
    if run is None:
        code = lost_exit_code(pod, name)
        return code is not None and stays_exited(pod, name, code, _lost_runs(pod, name) - 1)
    if not run.is_over or run.was_outdated or run.is_superseded:
        return False
    return stays_exited(pod, name, run.exit_code if run.state is State.EXITED else LOST_EXIT_CODE, run.attempt)


def _resumes(pod: JSONMapping) -> bool:
    """Whether a new sandbox runs the pod's ended containers again, other than those that ``_stays_ended``."""
    return docker_annotations.annotation(pod, docker_annotations.STAYS_COMPLETED) == "true"


def _stays_ended(pod: JSONMapping, name: str, run: Container | None) -> bool:
    """Whether a container has ended by itself, and its pod asks that a new sandbox leaves it so.

    ``run`` is its latest instance. If the runtime has lost that, as after a restore, the pod status decides.
    """
    if docker_annotations.annotation(pod, docker_annotations.STAYS_ENDED) != "true":
        return False
    if run is not None:
        return run.state is State.EXITED and not _was_cut_short(run.exit_code, run.reason, run.message)
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    ended = next(((one.get("state") or {}).get("terminated") for one in statuses if one["name"] == name), None)
    return ended is not None and not _was_cut_short(ended["exitCode"], ended.get("reason"), ended.get("message") or "")


def _was_cut_short(exit_code: int, reason: str | None, message: str) -> bool:
    """Whether a container ended with its node: in a shutdown, by a signal or in a power cut."""
    is_killed = exit_code in _KILLED_CODES and reason != "OOMKilled"
    return is_killed or reason == "Unknown" or message.startswith(SHUTTING_DOWN)


def has_passed_init(pod: JSONMapping, observed: RuntimePodStatus, name: str) -> bool:
    """Whether a container that follows the init container ``name`` has been created in the newest sandbox."""
    names = [container["name"] for container in (*init_containers(pod), *app_containers(pod))]
    later = (observed.latest(other) for other in names[names.index(name) + 1 :])
    sandbox = observed.sandbox
    return sandbox is not None and any(run and run.sandbox_id == sandbox.id and not run.is_superseded for run in later)


def lost_exit_code(pod: JSONMapping, name: str) -> int | None:
    """Return a container's last exit code from the pod status, in case the runtime lost it; None if unknown."""
    for container_status in (pod.get("status") or {}).get("containerStatuses") or ():
        if container_status["name"] == name and container_status.get("containerID"):
            state = container_status.get("state") or {}
            if "terminated" in state:
                return int(state["terminated"]["exitCode"])
            return LOST_EXIT_CODE if "running" in state else None
    return None


def is_done(pod: JSONMapping, container: JSONMapping, run: Container | None) -> bool:
    """Whether a container has exited and will not restart.

    ``run`` is its latest instance. If that is None, the exit code recorded in the pod status decides.
    """
    if run is not None:
        return run.is_over and not _restarts(pod, container, run)
    code = lost_exit_code(pod, container["name"])
    return code is not None and not restarts_after(pod, container, code)


def backoff_seconds(run: Container) -> float:
    """Return the CrashLoopBackOff delay after the container instance ``run``: 0, 10, 20 … 300 s.

    The delay resets after ten minutes of running.
    """
    if run.streak == 0 or _was_good(run):
        return 0.0
    return float(min(FIRST_BACKOFF_SECONDS * 2.0 ** min(run.streak - 1, 16), MAX_BACKOFF_SECONDS))


def garbage(observed: RuntimePodStatus) -> tuple[list[Container], list[str]]:
    """Return the dead containers and old sandbox ids to remove. One instance is kept for ``logs --previous``."""
    runs: list[Container] = []
    for name in observed.containers:
        past = observed.containers[name][1:]
        runs += [run for run in past[KEPT_DEAD_RUNS:] if run.is_over]
        runs += [run for run in past if run.state is State.CREATED]
    dropped = {run.id for run in runs}
    used = {run.sandbox_id for run in observed.runs() if run.id not in dropped}
    return runs, [box.id for box in observed.sandboxes[1:] if box.id not in used]


def next_run(last: Container) -> tuple[int, int]:
    """Return the attempt number and consecutive restart count for the container instance that follows ``last``."""
    return last.attempt + 1, 1 if _was_good(last) else last.streak + 1


def _is_final(pod: JSONMapping) -> bool:
    return (pod.get("status") or {}).get("phase") in FINAL_PHASES


def _time_left(pod: JSONMapping, now: float, started: float | None) -> float | None:
    limit = pod["spec"].get("activeDeadlineSeconds")
    return None if limit is None or started is None else float(started + limit - now)


def _was_good(run: Container) -> bool:
    return run.started_at > 0 and run.finished_at - run.started_at >= GOOD_RUN_SECONDS


def _restarts(pod: JSONMapping, container: JSONMapping, run: Container) -> bool:
    if not run.is_over or run.is_superseded:
        return True
    if run.was_outdated or (run.was_unhealthy and restarts_after(pod, container, LOST_EXIT_CODE)):
        return True
    code = run.exit_code if run.state is State.EXITED else LOST_EXIT_CODE
    return restarts_after(pod, container, code)


def _is_outdated(container: JSONMapping, run: Container) -> bool:
    """Whether the container's image in the spec has changed since this instance started."""
    return bool(run.spec_hash) and run.spec_hash != container_hash(container)


def _new_sandbox(pod: JSONMapping, observed: RuntimePodStatus) -> PodActions:
    """Plan to recreate a dead sandbox: all containers are killed, and init containers run again."""
    attempt = observed.sandbox.attempt + 1 if observed.sandbox else 0
    plan = PodActions(create_sandbox=True, sandbox_attempt=attempt)
    plan.kill = [Kill(run.id, run.name, "pod sandbox is gone") for run in observed.running()]
    if pod["spec"].get("restartPolicy") == "Never" and any(run.is_running for run in observed.runs()):
        return PodActions(plan.kill)  # the next look tells whether anything is left to run
    inits = init_containers(pod)
    for container in inits[:1] or app_containers(pod):
        run = observed.latest(container["name"])
        if is_held(pod, observed, container["name"]):
            continue
        if run is None or inits or _restarts(pod, container, run):
            plan.start.append(_start(pod, container["name"], run))
            if _has_post_start(container):
                break
    return plan


def _has_post_start(container: JSONMapping) -> bool:
    """Whether the container has a postStart hook, which delays the start of the next container."""
    return "postStart" in (container.get("lifecycle") or {})


def _start(pod: JSONMapping, name: str, last: Container | None) -> Start:
    """Plan the first start of the container ``name`` in a sandbox. ``last`` is its previous instance, if any.

    There is no back-off, since a reboot is not a crash.
    """
    if last is None:
        return Start(name, _lost_runs(pod, name))
    if last.state is State.CREATED:
        return Start(name, last.attempt, last.streak, replaces=last.id)
    return Start(name, last.attempt + 1)


def _lost_runs(pod: JSONMapping, name: str) -> int:
    """Return how many instances the pod status records for a container that the runtime has lost."""
    status = pod.get("status") or {}
    for key in ("initContainerStatuses", "containerStatuses"):
        for entry in status.get(key) or ():
            if entry["name"] == name:
                return int(entry.get("restartCount") or 0) + (1 if entry.get("containerID") else 0)
    return 0


@dataclass(slots=True)
class _Planner:
    """Computes the sync actions of a pod whose sandbox is ready."""

    pod: JSONMapping
    observed: RuntimePodStatus
    probes: Probes
    now: float
    plan: PodActions

    def run(self) -> None:
        if self._init():
            self._apps()
        self._ephemeral()

    def _apps(self) -> None:
        for container in app_containers(self.pod):
            planned = len(self.plan.start)
            self._step(container)
            run = self._current(container["name"])
            is_starting = len(self.plan.start) > planned and _has_post_start(container)
            if is_starting or (run is not None and run.id in self.probes.in_post_start):
                break

    def _ephemeral(self) -> None:
        """Start ephemeral containers without waiting, so that a hung init container can be debugged."""
        for container in ephemeral_containers(self.pod):
            last = self.observed.latest(container["name"])
            if last is None or last.state is State.CREATED:
                self.plan.start.append(_start(self.pod, container["name"], last))

    def _init(self) -> bool:
        """Advance the init containers; True when the app containers may run."""
        apps = [self._current(container["name"]) for container in app_containers(self.pod)]
        are_apps_started = any(run is not None and not run.is_superseded for run in apps)
        for init in init_containers(self.pod):
            may_go_on = self._sidecar(init) if is_sidecar(init) else are_apps_started or self._plain_init(init)
            if not may_go_on and not are_apps_started:
                return False
        return True

    def _plain_init(self, init: JSONMapping) -> bool:
        run = self._current(init["name"])
        if run is None and has_passed_init(self.pod, self.observed, init["name"]):
            return True  # its container was removed
        if run is None or run.state is State.CREATED:
            self.plan.start.append(_start(self.pod, init["name"], self.observed.latest(init["name"])))
            return False
        if run.state is State.EXITED and run.exit_code == 0 and not run.is_superseded:
            return True
        if run.is_over and _restarts(self.pod, init, run):
            self._restart_later(init, run)
        return False

    def _sidecar(self, init: JSONMapping) -> bool:
        """Sync a sidecar container; return whether the next container may start.

        That requires the sidecar to be running, with its startup probe passed and its postStart hook finished.
        """
        self._step(init)
        run = self._current(init["name"])
        if run is None or not run.is_running:
            return False
        return run.id not in self.probes.awaiting_startup and run.id not in self.probes.in_post_start

    def _step(self, container: JSONMapping) -> None:
        """Plan the start, restart or kill of one container whose turn to run has come."""
        run = self._current(container["name"])
        last = self.observed.latest(container["name"])
        if is_held(self.pod, self.observed, container["name"]):
            if run is not None and run.is_running:
                grace = docker_annotations.seconds_in(self.pod, docker_annotations.STOPPED)
                self.plan.kill.append(Kill(run.id, run.name, f"Stopping container {run.name}", grace_seconds=grace))
        elif run is None:
            if last is None or _restarts(self.pod, container, last):
                self.plan.start.append(_start(self.pod, container["name"], last))
        elif run.state is State.CREATED:
            self.plan.start.append(_start(self.pod, container["name"], run))
        elif run.is_running:
            self._check(container, run)
        elif _restarts(self.pod, container, run) and not stays_completed(self.pod, self.observed, run):
            self._restart_later(container, run)

    def _check(self, container: JSONMapping, run: Container) -> None:
        if _is_outdated(container, run):
            text = f"Container {run.name} definition changed, will be restarted"
            self.plan.kill.append(Kill(run.id, run.name, text, is_outdated=True))
        elif run.id in self.probes.failed_post_start:
            self.plan.kill.append(Kill(run.id, run.name, "FailedPostStartHook"))
        elif run.id in self.probes.failed_liveness:
            kind = "startup" if run.id in self.probes.awaiting_startup else "liveness"
            text = f"Container {run.name} failed {kind} probe"
            if restarts_after(self.pod, container, 137):
                text += ", will be restarted"
            self.plan.kill.append(Kill(run.id, run.name, text, f"{kind}Probe"))

    def _restart_later(self, container: JSONMapping, run: Container) -> None:
        if run.was_outdated or _is_outdated(container, run):  # a new image or size resets the back-off
            self.plan.start.append(Start(run.name, run.attempt + 1, 1))
            return
        if run.attempt + 1 == requested_run(self.pod, run.name):  # only that run, so a crash loop keeps its back-off
            self.plan.start.append(Start(run.name, run.attempt + 1))
            return
        wait = run.finished_at + backoff_seconds(run) - self.now
        # An end in the future means that the clock was set back: how long ago it really was is unknown.
        if 0 < wait <= backoff_seconds(run) + 1 and backoff_seconds(run):
            self.plan.waiting[run.name] = wait
        else:
            self.plan.start.append(Start(run.name, *next_run(run)))

    def _current(self, name: str) -> Container | None:
        """Return the container's newest instance, if it is in the newest sandbox."""
        run, sandbox = self.observed.latest(name), self.observed.sandbox
        return run if run is not None and sandbox is not None and run.sandbox_id == sandbox.id else None
