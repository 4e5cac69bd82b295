"""Waits for the Compose services whose ``healthcheck`` no other service waits for, as ``compose up --wait`` does.

Such a check decides nothing in the cluster, where an unhealthy service keeps its traffic. So it is run from here.
"""

import asyncio
import math
from collections.abc import Iterator
from http import HTTPStatus

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import UpgradeRefusedError
from sextant._systems.containers.docker.model.health import Check
from sextant._tools.project.builds.release import Release
from sextant._tools.project.copy_back.pods import run_command
from sextant._tools.project.deploying.applying import Applied, revision_of
from sextant._tools.project.deploying.rollout import Rollout
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.workloads.health import check_of

_POLL_SECONDS = 1.0
_CONNECTING_SECONDS = 5.0
"""What a run gets beyond the check's own timeout, for the way through the API server."""
_QUIET_SECONDS = 5.0
"""How long a wait goes without a message."""


async def wait_for_health(
    client: RestClient, release: Release, rollout: Rollout, progress: Progress, *, seconds: float, checks_all: bool
) -> None:
    """Wait up to ``seconds`` for each such check to pass once, and fail the workloads that Docker would call unhealthy.

    Without ``checks_all``, the workloads that have not changed are not checked again.

    Raises:
        DevError: a check has not passed, and the ``rollout`` is an update.

    """
    checks = [
        (change.obj, check)
        for change, check in _declared_checks(release)
        if workloads.describe(change.obj) not in (*release.failures, *rollout.given_up)
        and (checks_all or not change.before or revision_of(change.before) != revision_of(change.obj))
    ]
    waits = (_wait(client, rollout, workload, check, progress, seconds) for workload, check in checks)
    for (workload, _), complaint in zip(checks, await asyncio.gather(*waits), strict=True):
        if complaint:
            await rollout.fail(workload, f"is unhealthy: its healthcheck fails with: {complaint}")


def _declared_checks(release: Release) -> Iterator[tuple[Applied, Check]]:
    """Yield the Deployments whose service has a ``healthcheck`` that their rollout has not waited for."""
    deferred = release.project.contents.compose.deferred
    written = release.project.manifest_names
    for name, change in {workloads.describe(change.obj): change for change in release.applied}.items():
        settings = deferred.get(change.name)
        if change.obj["kind"] != "Deployment" or name in written or not settings:
            continue
        built = release.artifacts.get(settings.source)
        image = built.process if built else release.pulled_configs.get(settings.image, {})
        if settings.healthcheck and not settings.is_health_awaited and (check := check_of(settings.healthcheck, image)):
            yield change, check


async def _wait(
    client: RestClient, rollout: Rollout, workload: JSONObject, check: Check, progress: Progress, seconds: float
) -> str:
    """Return "" once the check passes in each running container of a workload, or at last why it does not."""
    clock = client.clock
    name = workloads.describe(workload)
    container = workloads.containers_of(workload)[0]["name"]
    began = clock.monotonic()
    limit = min(check.unhealthy_after_seconds, seconds)
    is_announced = False
    while True:
        is_last = clock.monotonic() - began >= limit
        try:
            for pod in await rollout.pods_of(workload):
                await _run(client, pod, container, check)
        except DevError as error:
            refusal = error.__cause__
            if isinstance(refusal, UpgradeRefusedError) and refusal.response.status == HTTPStatus.FORBIDDEN:
                progress(f"warning: the healthcheck of {name} is not run, as you may not execute commands in pods")
                return ""
            if is_last:
                return one_sentence(error)
        else:
            return ""
        if not is_announced and clock.monotonic() - began > _QUIET_SECONDS:
            progress(f"waiting up to {math.ceil(limit)} s for {name} to pass its healthcheck")
            is_announced = True
        await clock.sleep(_POLL_SECONDS)


async def _run(client: RestClient, pod: JSONObject, container: str, check: Check) -> None:
    """Raise ``DevError`` if the check fails in a running container. The rollout judges one that has ended."""
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    if not any(status["name"] == container and "running" in (status.get("state") or {}) for status in statuses):
        return
    try:
        async with asyncio.timeout(check.timeout_seconds + _CONNECTING_SECONDS):
            await run_command(client, pod, container, check.argv, b"")
    except TimeoutError as error:
        raise DevError(f"no result within {check.timeout_seconds:g} s") from error
