"""``logs``: streams each container's log, without interleaving partial lines."""

import asyncio
import sys
from dataclasses import dataclass

from sextant.cli.kubectl.pods import PodChoiceError, choose_container, container_names, named_pods, pods_of
from sextant.cli.kubectl.session import Session
from sextant.client.pod_logs import copy_log
from sextant.foundation import exit_codes
from sextant.foundation.jsonio import JSONObject

SELECTOR_TAIL = 10


@dataclass(frozen=True, slots=True)
class LogRequest:
    """The flags of ``logs``."""

    container: str = ""
    all_containers: bool = False
    selector: str = ""
    follow: bool = False
    previous: bool = False
    timestamps: bool = False
    prefix: bool = False
    tail: int | None = None
    """The number of lines, or -1 for all. By default all, but ``SELECTOR_TAIL`` with a selector."""
    since: float = 0.0
    since_time: str = ""
    limit_bytes: int = 0
    max_log_requests: int = 5

    def query(self, container: str) -> list[tuple[str, str]]:
        default = SELECTOR_TAIL if self.selector else -1
        tail = default if self.tail is None else self.tail
        pairs = {
            "container": container,
            "follow": "true" * self.follow,
            "previous": "true" * self.previous,
            "timestamps": "true" * self.timestamps,
            "tailLines": str(tail) if tail >= 0 else "",
            "sinceSeconds": str(max(1, round(self.since))) if self.since else "",
            "sinceTime": self.since_time,
            "limitBytes": str(self.limit_bytes) if self.limit_bytes else "",
        }
        return [(name, value) for name, value in pairs.items() if value]


async def print_logs(session: Session, words: tuple[str, ...], request: LogRequest) -> int:
    sources = await _sources(session, words, request)
    if not request.follow or len(sources) == 1:
        for pod, container in sources:
            await _copy(session, pod, container, request)
        return exit_codes.OK
    if len(sources) > request.max_log_requests:
        raise PodChoiceError(
            f"you are attempting to follow {len(sources)} log streams, but maximum allowed concurrency is "
            f"{request.max_log_requests}, use --max-log-requests to increase the limit"
        )
    async with asyncio.TaskGroup() as group:
        for pod, container in sources:
            group.create_task(_copy(session, pod, container, request))
    return exit_codes.OK


async def _sources(session: Session, words: tuple[str, ...], request: LogRequest) -> list[tuple[JSONObject, str]]:
    """Return the (pod, container name) pairs whose logs are requested, by the arguments ``words`` or by a selector."""
    if request.selector:
        pods = await pods_of(session, request.selector)
        if not pods:
            raise PodChoiceError(f"No resources found in {session.namespace} namespace.")
    else:
        pods = (await named_pods(session, words[0]))[:1]
    if request.all_containers:
        return [(pod, name) for pod in pods for name in container_names(pod)]
    wanted = request.container or (words[1] if len(words) > 1 else "")
    return [(pod, choose_container(pod, wanted)) for pod in pods]


async def _copy(session: Session, pod: JSONObject, container: str, request: LogRequest) -> None:
    namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
    prefix = f"[pod/{name}/{container}] ".encode() if request.prefix else b""

    def write(lines: list[bytes]) -> None:
        _write(b"".join(prefix + line + b"\n" for line in lines))

    if rest := await copy_log(session.client, namespace, name, request.query(container), write):
        _write(prefix + rest)


def _write(data: bytes) -> None:
    if data:
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
