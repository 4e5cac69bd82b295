"""Streams the logs of a run: tasks concurrently, and each task's steps in order."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from sextant._cluster.addons.pipelines.model.kinds import KINDS
from sextant._cluster.addons.pipelines.model.runs import RunError, condition_of, has_succeeded, is_done, owner_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.terminal import escape_terminal
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.pod_logs import copy_log
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection

_POLL_SECONDS = 0.5
_LINE_BYTES = 1 << 16


@dataclass(frozen=True, slots=True)
class LogFollower:
    client: RestClient
    namespace: str
    show: Callable[[bytes], None]

    async def newest(self, resource: ResourceType) -> str:
        """Return the name of the namespace's newest run that is not part of another."""
        listed = await self.client.list(resource, self.namespace, selection=Selection(metadata_only=True))
        own = (run["metadata"] for run in listed["items"] if not owner_of(run))
        if (newest := max(own, key=lambda metadata: metadata["creationTimestamp"], default=None)) is None:
            raise RunError(f"the namespace {self.namespace} has no {resource.kind} yet")
        return str(newest["name"])

    async def follow(self, resource: ResourceType, name: str, label: str = "") -> JSONObject:
        """Stream a run's logs as ``[TASK : STEP] LINE`` until it finishes, and return the finished run."""
        run, seen = await self.client.get(resource, name, self.namespace), set[tuple[str, str]]()
        async with asyncio.TaskGroup() as group:
            while True:
                status = run.get("status", {})
                for child in status.get("childReferences", ()):
                    if (key := (child["kind"], child["name"])) not in seen:
                        seen.add(key)
                        group.create_task(self._child(child, label + child["name"].removeprefix(f"{name}-")))
                for attempt in (*status.get("retriesStatus", ()), status):
                    for step in filter(_has_started, attempt.get("steps", ())):
                        if (key := (attempt["podName"], step["container"])) not in seen:
                            seen.add(key)
                            await self._step(*key, f"[{label}{step['name']}] ".encode())
                if is_done(run):
                    return run
                await self.client.clock.sleep(_POLL_SECONDS)
                run = await self.client.get(resource, name, self.namespace)

    async def _child(self, child: JSONObject, label: str) -> None:
        try:
            ended = await self.follow(KINDS[child["kind"]], child["name"], f"{label} : ")
        except StatusError as problem:
            self.show(escape_terminal(f"[{label}] {problem}").encode())
        else:
            if not has_succeeded(ended):
                self.show(escape_terminal(f"[{label}] {condition_of(ended)['message']}").encode())

    async def _step(self, pod: str, container: str, prefix: bytes) -> None:
        def write(lines: list[bytes]) -> None:
            for line in lines:
                self.show(prefix + line)

        query = [("container", container), ("follow", "true")]
        try:
            if rest := await copy_log(self.client, self.namespace, pod, query, write, _LINE_BYTES):
                write([rest])
        except StatusError as problem:
            write([escape_terminal(f"no log: {problem}").encode()])


def _has_started(step: JSONObject) -> bool:
    return "waiting" not in step and step.get("terminationReason") != "Skipped"
