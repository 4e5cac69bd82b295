"""Keeping all containers of a project up to date with the files that were edited since their images were built."""

import asyncio
from collections import Counter

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.terminal import escape_terminal, without_sequences
from sextant._shared.images.building.steps import Progress
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import compose_variables
from sextant._tools.dev.filesync.transfer import Container, Outcome, SyncError, UnreachableError
from sextant._tools.project.builds.release import Release
from sextant._tools.project.deploying.logs import running_containers
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import SYNC_ANNOTATION
from sextant._tools.project.sync.paths import STATE
from sextant._tools.project.sync.planning import SyncPlan

_ATTEMPTS = 3
_RESTART_SECONDS = 60.0
"""How long a container may be unreachable, as it is while the cluster starts."""


class Syncer:
    """Delivers each source's latest plan to its running containers, and to those that start later."""

    def __init__(self, client: RestClient, progress: Progress) -> None:
        self._client = client
        self._progress = progress
        self._plans: dict[str, SyncPlan] = {}
        """By sync token, so that the containers of a new build get none of an earlier one's files."""
        self._up_to_date: set[str] = set()
        self._failures: Counter[str] = Counter()
        self._unreachable_since: dict[str, float] = {}
        self._lock = asyncio.Lock()

    def plan_of(self, release: Release, name: str) -> SyncPlan:
        """Return what was last delivered for the source ``name``."""
        return self._plans.get(release.sync_tokens.get(name, ""), {})

    def has_copied(self, release: Release, name: str) -> bool:
        """Whether the containers of the source ``name`` were given edits. A watch rule's stand-ins do not count."""
        plan = self.plan_of(release, name)
        return any(not (file.is_data or path.startswith(f"{STATE}/")) for path, file in plan.items())

    def forget_other_builds(self, release: Release) -> None:
        self._plans = {token: plan for token, plan in self._plans.items() if token in release.sync_tokens.values()}

    async def sync(self, release: Release, name: str, plan: SyncPlan, pods: list[JSONObject]) -> bool:
        """Deliver a plan to the containers of the source ``name`` in ``pods``. Return False if that takes a rebuild.

        Raises:
            DevError: a Python file has a syntax error, so nothing was delivered.
            UnreachableError: the containers may be starting, so the call is to be repeated with the pods of then.

        """
        if not (containers := self._containers(release, name, pods)):
            if _is_starting(pods, release.sync_tokens.get(name, "")) and self._may_wait(name):
                raise UnreachableError("its containers are starting")
            self._unreachable_since.pop(name, None)
            return False
        async with self._lock:
            try:
                if error := await containers[0].syntax_error(plan):
                    raise DevError(f"{name} was not restarted:\n{error}")
                outcomes = [await self._deliver(name, container, plan) for container in containers]
            except SyncError as failure:
                if isinstance(failure, UnreachableError) and self._may_wait(name):
                    raise
                self._unreachable_since.pop(name, None)
                self._report(name, failure)
                return False
            self._unreachable_since.pop(name, None)
            self._plans[release.sync_tokens[name]] = plan
            # One that has started since the pods were listed may have got the previous plan.
            self._up_to_date -= {
                container_id for container_id in self._up_to_date if container_id.startswith(f"{name} ")
            }
            self._up_to_date |= {f"{name} {container.id}" for container in containers}
        if any(outcome.changed for outcome in outcomes):
            has_restarted = any(outcome.has_restarted for outcome in outcomes)
            self._progress(f"synced and restarted {name}" if has_restarted else f"synced {name}")
        return True

    async def catch_up(self, release: Release, pods: list[JSONObject]) -> set[str]:
        """Deliver the plans to containers that lack them. Return the sources for which that keeps failing."""
        stale = set()
        async with self._lock:
            for name in release.sync_tokens:
                if self.plan_of(release, name):
                    for container in self._containers(release, name, pods):
                        if (key := f"{name} {container.id}") in self._up_to_date or self._failures[key] >= _ATTEMPTS:
                            continue
                        try:
                            await self._deliver(name, container, self.plan_of(release, name))
                        except SyncError as failure:
                            if isinstance(failure, UnreachableError) and self._may_wait(key):
                                continue
                            self._failures[key] += 1
                            if self._failures[key] == _ATTEMPTS:
                                self._report(name, failure)
                                stale.add(name)
                        else:
                            self._up_to_date.add(key)
        return stale

    def _may_wait(self, key: str) -> bool:
        now = self._client.clock.monotonic()
        return now - self._unreachable_since.setdefault(key, now) < _RESTART_SECONDS

    async def _deliver(self, name: str, container: Container, plan: SyncPlan) -> Outcome:
        outcome = await container.sync(plan)
        for command in dict.fromkeys(hook for path in outcome.changed for hook in plan[path].hooks):
            try:
                output = await container.run_hook(command)
            except SyncError as failure:  # the files are in place, and a rebuild would not run the command
                output = f"warning: {' '.join(command)} failed in {name}: {failure}"
            for line in output.splitlines():
                self._progress(escape_terminal(without_sequences(line)))
        return outcome

    def _report(self, name: str, failure: SyncError) -> None:
        advice = "; COPY --chown lets the container's user write it" if "Permission denied" in str(failure) else ""
        self._progress(f"cannot sync {name}, so it is rebuilt: {escape_terminal(str(failure))}{advice}")

    def _containers(self, release: Release, name: str, pods: list[JSONObject]) -> list[Container]:
        token = release.sync_tokens.get(name, "")
        return [
            Container(self._client, release.artifacts[name], _with_values(pod, release), status)
            for pod in pods
            for status in running_containers(pod)
            if (pod["metadata"].get("annotations") or {}).get(SYNC_ANNOTATION + status["name"]) == token
        ]


def _with_values(pod: JSONObject, release: Release) -> JSONObject:
    """Return a pod with the values of its Compose variables, which tell whether its program reloads by itself."""
    container = dict(pod["spec"]["containers"][0])
    if not (secret := compose_variables.concealing_secret(container)):
        return pod
    for change in release.applied:
        if (change.resource.kind, change.name) == ("Secret", secret):
            compose_variables.reveal(container, change.obj["data"])
    return pod | {"spec": pod["spec"] | {"containers": [container, *pod["spec"]["containers"][1:]]}}


def _is_starting(pods: list[JSONObject], token: str) -> bool:
    """Whether the build ``token`` has pods, and no container that stays has completed or waits after a crash."""
    own = [pod for pod in pods if token and token in (pod["metadata"].get("annotations") or {}).values()]
    statuses = (pod.get("status") or {} for pod in own if "deletionTimestamp" not in pod["metadata"])
    staying = (status for status in statuses if status.get("phase") != "Failed")
    states = (one.get("state") or {} for status in staying for one in status.get("containerStatuses") or ())
    details = (state.get("waiting") or state.get("terminated") or {} for state in states)
    return bool(own) and not any(one.get("reason") == "CrashLoopBackOff" or one.get("exitCode") == 0 for one in details)
