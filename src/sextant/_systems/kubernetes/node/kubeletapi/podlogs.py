"""The kubelet API's container log endpoint.

Upstream counterpart: kubelet's ``GetKubeletContainerLogs``.
"""

import logging
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.kubernetes.node.cri import RUNTIME, CRIClient, CRIError
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError
from sextant._systems.kubernetes.node.logs.good_runs import GoodRuns, without_lines
from sextant._systems.kubernetes.node.logs.reader import LogOptions, log_files, stream_log
from sextant._systems.kubernetes.node.pod.spec import every_container, log_directory
from sextant._systems.kubernetes.node.runtime_status import Container

WATCH_SECONDS = 0.5
_STATUS_KEYS = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")

logger = logging.getLogger("sextant.node.podlogs")


class PodLogs:
    """The handler for container log requests, reading below ``root``."""

    def __init__(self, cri: CRIClient, root: Path, host: Host, *, good_runs: GoodRuns | None = None) -> None:
        self._good_runs = good_runs or GoodRuns()
        self._cri = cri
        self._root = root
        self._host = host

    async def reply(self, query: Mapping[str, list[str]], pod: JSONObject, container: str) -> Reply:
        """Serve a container's log, with the options in the URL ``query``.

        The option ``previous`` selects the container's previous instance; ``follow`` streams until the container exits.
        """
        options = log_options(query, self._host.clock.now())
        name = pod["metadata"]["name"]
        if container not in [container["name"] for container in every_container(pod)]:
            raise RequestError(404, f'container "{container}" not found in pod "{name}"')
        run = await self._run(pod, container, is_previous=is_true(query, "previous"))
        directory = log_directory(pod, self._root) / container
        if not (options.all_runs or log_files(directory, run.attempt)):
            raise RequestError(404, f'the log of container "{container}" in pod "{name}" is not there any more')
        if not is_true(query, "onlyNew"):
            return Response(200, [("content-type", "text/plain")], self._pieces(run, directory, options))
        if (known := self._good_runs.lines_before(pod, container, run.id)) is None:
            raise RequestError(400, f'this node knows no earlier good run of container "{container}"')
        new = without_lines(self._pieces(run, directory, options), known)
        return Response(200, [("content-type", "text/plain")], new)

    async def _run(self, pod: JSONObject, container: str, *, is_previous: bool) -> Container:
        observed = await self._cri.observe(pod["metadata"]["uid"])
        name = pod["metadata"]["name"]
        run = observed.latest(container)
        if is_previous:
            # while a container waits for its restart, its latest run is the one that lastState tells of
            if not (run and run.is_over and _waiting_reason(pod, container)):
                run = observed.previous(container)
            if run is None:
                raise RequestError(400, f'previous terminated container "{container}" in pod "{name}" not found')
            return run
        # a run that has not started yet has no log: the one before it is what there is to read
        if run is not None and not run.started_at:
            run = observed.previous(container)
        if run is None:
            raise RequestError(
                400, f'container "{container}" in pod "{name}" is waiting to start: {why(pod, container)}'
            )
        return run

    def _pieces(self, run: Container, directory: Path, options: LogOptions) -> AsyncIterator[bytes]:
        watch = _RunWatch(self._cri, run)
        if options.follow:
            self._host.spawn(watch.follow(self._host), name=f"log {run.name}")
        return watch.until_read(stream_log(directory, run.attempt, options, self._host.clock, watch.is_running))


class _RunWatch:
    """Polls the runtime for whether a container is still running while its log is followed."""

    def __init__(self, cri: CRIClient, run: Container) -> None:
        self._cri = cri
        self._id = run.id
        self._runs = run.is_running
        self._is_read = False

    def is_running(self) -> bool:
        return self._runs

    async def until_read(self, pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Yield the log chunks ``pieces`` unchanged, and stop polling the runtime when the reader finishes."""
        try:
            async for piece in pieces:
                yield piece
        finally:
            self._is_read = True

    async def follow(self, host: Host) -> None:
        while self._runs and not self._is_read:
            await host.clock.sleep(WATCH_SECONDS)
            try:
                reply = await self._cri.call(RUNTIME, "ContainerStatus", {"containerId": self._id})
                self._runs = (reply.get("status") or {}).get("state") == "CONTAINER_RUNNING"
            except CRIError as error:
                logger.info("following container %s ends: %s", self._id, error)
                self._runs = False


def why(pod: Mapping[str, Any], container: str) -> str:
    """Return why a container is waiting, worded as ``kubectl logs`` shows it."""
    texts = {
        "": "ContainerCreating",
        "ErrImagePull": "image can't be pulled",
        "ImagePullBackOff": "trying and failing to pull image",
    }
    reason = _waiting_reason(pod, container)
    return texts.get(reason, reason)


def _waiting_reason(pod: Mapping[str, Any], container: str) -> str:
    status = pod.get("status") or {}
    for key in _STATUS_KEYS:
        for entry in status.get(key) or ():
            reason = ((entry.get("state") or {}).get("waiting") or {}).get("reason")
            if entry["name"] == container and reason:
                return str(reason)
    return ""


def is_true(query: Mapping[str, list[str]], *names: str) -> bool:
    return any(query.get(name, [""])[0].lower() in {"1", "true", "t"} for name in names)


def log_options(query: Mapping[str, list[str]], now: float) -> LogOptions:
    """Parse the URL query of a container log request. ``sinceSeconds`` counts back from the Unix time ``now``.

    Raises:
        RequestError: an option is invalid.

    """
    since = 0.0
    try:
        if "sinceSeconds" in query:
            since = now - int(query["sinceSeconds"][0])
        elif "sinceTime" in query:
            since = parse_rfc3339(query["sinceTime"][0])
        return LogOptions(
            follow=is_true(query, "follow"),
            timestamps=is_true(query, "timestamps"),
            tail_lines=int(query["tailLines"][0]) if "tailLines" in query else None,
            since=since,
            limit_bytes=int(query["limitBytes"][0]) if "limitBytes" in query else None,
            stream=query.get("stream", ["All"])[0],
            all_runs=is_true(query, "allRuns"),
        )
    except ValueError as error:
        raise RequestError(400, f"invalid log option: {error}") from error
