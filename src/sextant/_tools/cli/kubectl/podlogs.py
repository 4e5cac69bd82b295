"""``logs``: streams each container's log, without interleaving partial lines."""

import asyncio
import sys

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.pod_logs import copy_log
from sextant._tools.cli.kubectl.log_request import SELECTOR_TAIL, LogRequest
from sextant._tools.cli.kubectl.other_projects import warn_of_other_projects
from sextant._tools.cli.kubectl.pods import (
    NoPodsError,
    PodChoiceError,
    choose_container,
    container_names,
    named_pods,
    pods_of,
)
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.stored_logs import print_stored, stored_runs

__all__ = ["SELECTOR_TAIL", "LogRequest", "print_logs"]


async def print_logs(session: Session, words: tuple[str, ...], request: LogRequest) -> int:
    try:
        sources = await _sources(session, words, request)
    except (StatusError, NoPodsError) as error:
        is_gone = bool(words) and (isinstance(error, NoPodsError) or error.code == 404)
        if not is_gone or not (runs := await stored_runs(session, words[0])):
            raise
        await print_stored(session, runs, request.container or "".join(words[1:2]), request, _write)
        return exit_codes.OK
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
        await warn_of_other_projects(session, "Pod", pods)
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
