"""Waiting for workloads to roll out, and reporting the cause and the last log lines of one that does not."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from datetime import datetime

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.terminal import without_sequences
from sextant._shared.images.building.steps import Progress
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.projects import WORKLOAD_TYPES, ServiceControlError, restart_service, start_service
from sextant._shared.kube.client.resources import CORE_EVENTS, NODES, PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.docker_annotations import RESTART, annotation, listed_names
from sextant._shared.kube.kinds.docker_restarts import requested_run
from sextant._shared.kube.kinds.projects import RESTARTS_WITH_ANNOTATION, Health, State, replica_of, services_of
from sextant._shared.kube.kinds.workloads.rollout import Problem, condition, find_problem, is_awaited, is_rolled_out
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.diagnosis.listening import port_mismatch
from sextant._tools.diagnosis.sockets import application_sockets
from sextant._tools.project.deploying.applying import Applied, revision_of
from sextant._tools.project.deploying.excerpts import excerpt
from sextant._tools.project.deploying.reloader_crashes import has_crashed_under_reloader
from sextant._tools.project.errors import Cause, DevError
from sextant._tools.project.manifests.chart_objects import is_hook_task
from sextant._tools.project.manifests.ordering import Stage, StartQueue, dependencies_of
from sextant._tools.project.manifests.workloads import PROJECT_LABEL, describe

_POLL_SECONDS = 0.1
_REPORT_SECONDS = 5.0
_READ_LINES, _SHOWN_LINES = 400, 15
_START_GRACE_SECONDS = 10.0
"""How long those that wait for a workload's start also wait for its readiness, which spares many of them a crash."""
_MISMATCH_SECONDS = 30.0
"""How long a program that listens elsewhere than expected, and logs nothing, may yet open the right port."""
_CRASH_LOOP_SECONDS = 60.0
"""A container whose last run failed sooner than this may be in a crash loop."""
_RECOVERY_SECONDS = 10.0
"""By how much such a container must outlast that run."""

type Apply = Callable[[list[JSONObject]], Awaitable[Sequence[Applied]]]


class Rollout:
    """Tracks the rollout of the workloads that were just applied.

    Given ``failures``, it records there why a workload has failed, and goes on with the others. In ``causes`` it
    records the evident causes.
    """

    def __init__(
        self,
        client: RestClient,
        project: str,
        applied: Sequence[Applied],
        progress: Progress,
        failures: dict[str, str] | None = None,
        causes: dict[str, Cause] | None = None,
    ) -> None:
        self._causes = {} if causes is None else causes
        self._mismatches: dict[str, tuple[object, float]] = {}
        """By workload that listens elsewhere than expected, its sockets and log, and since when they are the same."""
        self._client = client
        self._progress = progress
        self._failures = failures
        self._selection = Selection(labels=f"{PROJECT_LABEL}={project}")
        self._workloads: list[Applied] = []
        self._stages: dict[str, Stage] = {}
        self._started_at: dict[str, float] = {}
        self._excused_exits: dict[str, int] = {}
        self._seen_running: dict[tuple[str, str, int], float] = {}
        """By pod, container and restart count, when that run was first seen."""
        self._unchecked: list[Applied] = []
        """The workloads that existed before, and may have been stopped."""
        self._queue = StartQueue(())
        self._updated: set[str] = set()
        """The workloads that existed before with another revision."""
        self.given_up: set[str] = set()
        """The optional dependencies that have failed, which fails nothing else."""
        self._track(applied)

    def _track(self, applied: Sequence[Applied]) -> None:
        for name in (describe(change.obj) for change in applied if is_hook_task(change.obj)):  # it may run twice
            self._workloads = [change for change in self._workloads if describe(change.obj) != name]
            self._stages.pop(name, None)
        self._workloads += [change for change in applied if is_awaited(change.obj)]
        for change in applied:
            previous = change.before or change.replaced
            if previous and revision_of(previous) != revision_of(change.obj):
                self._updated.add(describe(change.obj))
        self._unchecked += [one for one in applied if one.before and one.resource in WORKLOAD_TYPES.values()]
        self._stages |= {describe(change.obj): Stage.DONE for change in applied if change not in self._workloads}

    async def wait(self, seconds: float, queue: StartQueue | None = None, apply: Apply | None = None) -> None:
        """Wait until every workload is ready, and ``apply`` those of the ``queue`` as they become due.

        A single workload fails on its first crash. With several, one may crash because another is not up yet, so it
        fails only when the others are no longer starting and it has crashed twice more.

        Raises:
            DevError: a workload has failed, or is not ready ``seconds`` after the last one was applied.

        """
        clock = self._client.clock
        began = reported_at = clock.monotonic()
        reported: dict[str, str] = {}
        self._queue = queue or self._queue
        while True:
            await self._start_stopped()
            problems = await self._problems_by(began + seconds)
            if queue and apply and (due := queue.release(self._stages)):
                self._track(await apply(due))
                began = clock.monotonic()
                continue
            if not problems:
                break
            await self._judge(problems, seconds if clock.monotonic() - began > seconds else None)
            if clock.monotonic() - reported_at > _REPORT_SECONDS:
                reported_at = clock.monotonic()
                for name, problem in problems.items():
                    if reported.get(name) != (text := await self._summarize(problem)):
                        reported[name] = text
                        self._progress(f"waiting for {name}: {text}")
                await self._judge_ports(problems)
            await clock.sleep(_POLL_SECONDS)
        if queue:
            for name, awaited in queue.blocked(self._stages).items():
                self._fail(name, f"{name} was not started, as it depends on {', '.join(awaited)}", Cause.NOT_RUN)

    async def watch(self, seconds: float, timeout_seconds: float) -> None:
        """Keep looking at ready workloads for ``seconds``, and treat one that crashes as ``wait`` does."""
        clock = self._client.clock
        deadline = clock.monotonic() + seconds
        failed = len(self._failures or ())
        await self.wait(timeout_seconds)
        while clock.monotonic() < deadline and len(self._failures or ()) == failed:
            await clock.sleep(5 * _POLL_SECONDS)
            await self.wait(timeout_seconds)

    async def fail(self, workload: JSONObject, problem: str) -> None:
        """Treat a ready workload as one that has failed. ``problem`` continues a sentence after its name."""
        name = describe(workload)
        self._fail(name, f"{name} {problem}{await self.observe(workload['metadata']['name'])}", None)

    async def has_completed(self, name: str) -> bool:
        """Whether all containers of the workload ``name`` have exited with 0, and stay so."""
        workloads = [change.obj for change in self._workloads if change.name == name]
        replicas = [replica_of(pod, name) for workload in workloads for pod in await self.pods_of(workload)]
        return bool(replicas) and all((one.state, one.exit_code) == (State.EXITED, 0) for one in replicas)

    async def _start_stopped(self) -> None:
        """Start the workloads that are stopped or, if they are generated, scaled to 0. Applying them does neither."""
        while self._unchecked:
            change = self._unchecked.pop()
            obj = change.obj
            before = change.before or {}
            if obj["kind"] == "Job" or describe(obj) in (self._failures or ()):
                continue
            pods = await self.pods_of(obj) if revision_of(before) == revision_of(obj) else []
            if pods and await self._restart_with_dependencies(obj, pods):
                continue
            is_generated = PROJECT_LABEL in (obj["spec"]["selector"].get("matchLabels") or ())
            for service in services_of([obj], [pod for pod in pods if not condition(pod, "Ready", "True")]):
                if is_generated or not service.is_scaled_down:
                    await start_service(self._client, service)

    async def _restart_with_dependencies(self, obj: JSONObject, pods: list[JSONObject]) -> bool:
        """Restart a workload if it asks for that and a dependency was updated. Return whether it was restarted."""
        updated = {name.partition("/")[2] for name in self._updated}
        if not (causes := sorted(updated.intersection(listed_names(obj, RESTARTS_WITH_ANNOTATION)))):
            return False
        self._progress(f"restarting {describe(obj)} after the update of {', '.join(causes)}")
        try:
            await restart_service(self._client, services_of([obj], pods)[0])
        except ServiceControlError as error:  # an older node; a container that stays down fails the rollout
            self._progress(f"warning: {describe(obj)} was not restarted: {error}")
            return False
        return True

    async def _judge(self, problems: dict[str, Problem], exceeded_seconds: float | None) -> None:
        """Fail the workloads that cannot recover, or all that have a problem if the timeout is exceeded."""
        excused = self._excused_exits
        starting = {name for name, problem in problems.items() if not problem.exits and name not in excused}
        for name, problem in sorted(problems.items(), key=lambda item: (not item[1].is_fatal, -item[1].exits)):
            if problem.exits and (name not in excused or starting):
                excused[name] = problem.exits - (0 if starting else 1)
            has_crashed = problem.exits - excused.get(name, 0) >= min(2, len(self._workloads))
            if self._failures is None and self._may_fail(name):  # it has had its retries in an earlier deployment
                has_crashed = problem.exits > 1 or _is_unhealthy(problem)
            if problem.is_fatal or has_crashed:
                self._fail(name, f"{name} failed: {await self._explain(problem)}", await self._cause(name, problem))
            elif exceeded_seconds is not None:
                message = f"{name} is not ready after {exceeded_seconds:g} s: {await self._explain(problem)}"
                self._fail(name, message, await self._cause(name, problem))

    async def _judge_ports(self, problems: dict[str, Problem]) -> None:
        """Fail the workloads that are stuck on another port, unhealthy or crashed, unless one is still starting."""
        now = self._client.clock.monotonic()
        earlier = self._mismatches
        self._mismatches = {}
        for name, problem in problems.items():
            addresses, mismatch = await _listening(problem)
            container = _container(problem)
            is_delayed = (
                "startupProbe" in container
                or container.get("readinessProbe", {}).get("initialDelaySeconds", 0) > _MISMATCH_SECONDS
            )
            if not problem.pod or not problem.container or problem.exits:
                continue
            log = await self._read_log(problem.pod, problem.container)
            if (mismatch and not is_delayed) or _is_unhealthy(problem) or has_crashed_under_reloader(log):
                state = addresses, excerpt(log, _SHOWN_LINES)
                self._mismatches[name] = (
                    earlier[name] if name in earlier and earlier[name][0] == state else (state, now)
                )
        if self._mismatches.keys() == problems.keys():
            for name, (_, since) in self._mismatches.items():
                if now - since >= _MISMATCH_SECONDS:
                    cause = await self._cause(name, problems[name])
                    self._fail(name, f"{name} failed: {await self._explain(problems[name])}", cause)

    async def _cause(self, name: str, problem: Problem) -> Cause | None:
        if (await _listening(problem))[1]:
            return Cause.PORT
        if problem.pod and not problem.pod["spec"].get("nodeName"):
            return Cause.NOT_RUN
        obj = next(change.obj for change in self._workloads if describe(change.obj) == name)
        failed = {other.partition("/")[2] for other in self._failures or ()}
        return None if failed.isdisjoint(dependencies_of(obj)) else Cause.DEPENDENCY

    def _may_fail(self, name: str) -> bool:
        """Whether the rollout goes on if this workload fails, as it is an optional dependency.

        An update that breaks one is rolled back all the same.
        """
        return name in self._queue.optional and (self._failures is not None or name not in self._updated)

    def _fail(self, name: str, message: str, cause: Cause | None) -> None:
        self._queue.give_up(name)
        if self._may_fail(name):
            self.given_up.add(name)
            self._progress(f"warning: the optional dependency {message}")
            return
        if cause:
            self._causes[name] = cause
        if self._failures is None:
            raise DevError(message)
        self._failures.setdefault(name, message)

    async def _problems_by(self, deadline: float) -> dict[str, Problem]:
        """Return the workloads' problems. While the API server is busy, retry until the monotonic time ``deadline``."""
        while True:
            try:
                return await self._problems()
            except TransportError as error:
                is_busy = error.sent or isinstance(error.__cause__, TimeoutError)  # a stopped one refuses
                if not is_busy or self._client.clock.monotonic() > deadline:
                    raise
                self._progress(f"waiting for the API server: {error}")
                await self._client.clock.sleep(_POLL_SECONDS)

    async def _problems(self) -> dict[str, Problem]:
        """Return the problems of the workloads that have not failed, and note the stage of each."""
        problems = {}
        ready = {}
        for change in self._workloads:
            if (name := describe(change.obj)) in (self._failures or ()) or name in self.given_up:
                continue
            obj = await self._client.get(change.resource, change.name, change.namespace)
            if _is_done(obj):
                self._stages[name], ready[name] = Stage.DONE, obj
                continue
            pods = await self.pods_of(obj)
            problems[name] = _in_dockers_terms(find_problem(obj, pods))
            if self._has_started(name, pods, problems[name]):
                self._stages.setdefault(name, Stage.STARTED)
        for name, obj in () if problems else ready.items():
            if obj["kind"] != "Job" and (problem := await self._crash_loop(obj)):
                problems[name] = problem
        return problems

    async def _crash_loop(self, workload: JSONObject) -> Problem | None:
        """Return the problem of a workload that counts as ready, but has just crashed or is between two crashes."""
        pods = [pod for pod in await self.pods_of(workload) if (pod.get("status") or {}).get("phase") == "Running"]
        if (problem := find_problem(workload, pods)).exits:
            return _in_dockers_terms(problem)
        for pod in pods:
            for status in pod["status"].get("containerStatuses") or ():
                name = status["name"]
                last_run = (status.get("lastState") or {}).get("terminated") or {}
                text = f"container {name} was restarted after it exited with code {last_run.get('exitCode')}"
                problem = Problem(text, pod, name)
                if 0 < requested_run(pod, name) == status.get("restartCount"):  # a user has started this run
                    continue
                if last_run.get("exitCode") and not _is_proven(problem) and not self._outlasts(pod, status, last_run):
                    return problem
        return None

    def _outlasts(self, pod: JSONObject, status: JSONObject, last_run: JSONObject) -> bool:
        """Whether a container has recovered: it has run clearly longer than its ``last_run``, or that run was long."""
        clock = self._client.clock
        running = (status.get("state") or {}).get("running")
        lasted = _seconds(last_run.get("finishedAt")) - _seconds(last_run.get("startedAt"))
        if not running or lasted > _CRASH_LOOP_SECONDS:
            return True
        run = pod["metadata"]["uid"], status["name"], status.get("restartCount", 0)
        watched = clock.monotonic() - self._seen_running.setdefault(run, clock.monotonic())  # a node's clock may differ
        return max(watched, clock.now() - _seconds(running.get("startedAt"))) > lasted + _RECOVERY_SECONDS

    def _has_started(self, name: str, pods: Sequence[JSONObject], problem: Problem) -> bool:
        statuses = [status for pod in pods for status in (pod.get("status") or {}).get("containerStatuses") or ()]
        if not any(status.get("containerID") for status in statuses):
            return False
        now = self._client.clock.monotonic()
        is_ready = any(condition(pod, "Ready", "True") for pod in pods)
        is_overdue = now - self._started_at.setdefault(name, now) > _START_GRACE_SECONDS
        return is_ready or is_overdue or problem.exits > 0 or problem.is_fatal

    async def pods_of(self, workload: JSONObject) -> list[JSONObject]:
        """Return the pods of the workload's newest revision that are not being deleted."""
        pods = (await self._client.list(PODS, workload["metadata"]["namespace"], selection=self._selection))["items"]
        return [
            pod
            for pod in pods
            if revision_of({**pod, "kind": "Pod"}) == revision_of(workload)
            and "deletionTimestamp" not in pod["metadata"]
            and (workload["kind"] != "Job" or _is_owned_by(pod, workload))  # not by a Job that it has replaced
        ]

    async def observe(self, name: str) -> str:
        """Return a clause with the addresses and the last log lines of the workload ``name``; "" if it has no pod."""
        for change in (change for change in self._workloads if change.name == name):
            for pod in await self.pods_of(change.obj):
                return await self._explain(Problem("", pod, pod["spec"]["containers"][0]["name"]))
        return ""

    async def _summarize(self, problem: Problem) -> str:
        addresses, mismatch = await _listening(problem)
        listening = f"; it listens on {addresses}{f', but {mismatch}' if mismatch else ''}" if addresses else ""
        return problem.text + listening + await self._node_pressure(problem)

    async def _node_pressure(self, problem: Problem) -> str:
        """Return a hint that names the nodes under pressure if the pod is unscheduled, or "".

        The scheduler's own message speaks only of an untolerated taint.
        """
        if not problem.pod or problem.pod["spec"].get("nodeName"):
            return ""
        try:
            nodes = (await self._client.list(NODES))["items"]
        except StatusError:  # a user of another cluster may not be allowed to list them
            return ""
        found = [
            f"node {node['metadata']['name']} has {condition['type']}"
            for node in nodes
            for condition in (node.get("status") or {}).get("conditions") or ()
            if condition["type"].endswith("Pressure") and condition["status"] == "True"
        ]
        return f" ({', '.join(found)}, which by default lasts 5 minutes beyond the shortage)" if found else ""

    async def _explain(self, problem: Problem) -> str:
        lines = [await self._summarize(problem)]
        if problem.pod and not (problem.exits or problem.is_fatal):
            metadata = problem.pod["metadata"]
            selection = Selection(fields=f"involvedObject.uid={metadata['uid']},type=Warning")
            events = (await self._client.list(CORE_EVENTS, metadata["namespace"], selection=selection))["items"]
            lines += [f"  {event.get('reason')}: {event.get('message', '').strip()}" for event in events[-3:]]
        if problem.pod and problem.container:
            log = await self._last_log_lines(problem.pod, problem.container)
            lines += _quoted("its last log lines:", log)
            if not log or _runs_after_crash(problem.pod, problem.container):
                earlier = await self._last_log_lines(problem.pod, problem.container, is_previous=True)
                lines += _quoted("the last log lines of its previous run:", earlier) if earlier != log else []
        return "\n".join(lines)

    async def _last_log_lines(self, pod: JSONObject, container: str, *, is_previous: bool = False) -> list[str]:
        return excerpt(await self._read_log(pod, container, is_previous=is_previous), _SHOWN_LINES)

    async def _read_log(self, pod: JSONObject, container: str, *, is_previous: bool = False) -> list[str]:
        path = PODS.path(pod["metadata"]["namespace"], pod["metadata"]["name"], "log")
        query = [("container", container), ("tailLines", str(_READ_LINES)), ("previous", str(is_previous).lower())]
        try:
            body = (await self._client.request("GET", path, query, accept="*/*")).body
        except StatusError:  # this run of the container has not started, or there was no earlier one
            return []
        return without_sequences(body.decode(errors="replace")).splitlines()


def _is_done(obj: JSONObject) -> bool:
    if obj["kind"] == "Pod" and is_hook_task(obj):
        return bool((obj.get("status") or {}).get("phase") == "Succeeded")
    return is_rolled_out(obj)


def _in_dockers_terms(problem: Problem) -> Problem:
    """Adjust a problem for a Compose service: it is fatal without a restart, and reworded if it is unhealthy."""
    pod = problem.pod
    if pod and problem.exits and annotation(pod, RESTART) and replica_of(pod, "").state is State.EXITED:
        return replace(problem, is_fatal=True)
    if _is_unhealthy(problem):
        return replace(problem, text=f"container {problem.container} is unhealthy")
    return problem


def _is_unhealthy(problem: Problem) -> bool:
    return problem.pod is not None and replica_of(problem.pod, "").health is Health.UNHEALTHY


def _quoted(heading: str, lines: Sequence[str]) -> list[str]:
    return [heading, *(f"  {line}" for line in lines)] if lines else []


def _runs_after_crash(pod: JSONObject, container: str) -> bool:
    """Whether a container has been restarted, so that its current log lacks the reason why it ended."""
    kinds = ("initContainerStatuses", "containerStatuses")
    statuses = (status for kind in kinds for status in (pod.get("status") or {}).get(kind) or ())
    status: JSONObject = next((status for status in statuses if status["name"] == container), {})
    return "running" in (status.get("state") or {}) and "terminated" in (status.get("lastState") or {})


def _is_owned_by(pod: JSONObject, owner: JSONObject) -> bool:
    return any(reference["uid"] == owner["metadata"]["uid"] for reference in pod["metadata"].get("ownerReferences", ()))


def _container(problem: Problem) -> JSONObject:
    containers = problem.pod["spec"]["containers"] if problem.pod else ()
    return next((container for container in containers if container["name"] == problem.container), {})


def _is_proven(problem: Problem) -> bool:
    """Whether the container's readiness probe needs an answer from its program.

    A TCP probe does not: an open port may be a dying server's.
    """
    return not {"httpGet", "exec", "grpc"}.isdisjoint(_container(problem).get("readinessProbe") or ())


def _seconds(timestamp: str | None) -> float:
    return datetime.fromisoformat(timestamp).timestamp() if timestamp else 0.0


async def _listening(problem: Problem) -> tuple[str, str]:
    """Return the addresses on which an unready pod listens, and how they miss the expected port. Each may be ""."""
    if not problem.pod or problem.exits or problem.is_fatal:
        return "", ""
    sockets = await application_sockets(problem.pod)
    addresses = ", ".join(f"[{address}]:{port}" if ":" in address else f"{address}:{port}" for address, port in sockets)
    return addresses, port_mismatch(_container(problem), sockets)
