"""Derives Docker's events from the changes of a project's pods. A run that the API server never shows has none."""

from collections.abc import Callable, Iterator
from contextlib import aclosing
from datetime import UTC, datetime

from sextant._compose.cluster.session import Container, Session, containers_of
from sextant._compose.errors import RefusalError
from sextant._compose.requests import Event
from sextant.api._projects import Health, replica_of
from sextant.apimachinery import meta
from sextant.client.lookup import find
from sextant.client.resources import PODS


async def follow_events(session: Session, publish: Callable[[Event], None]) -> None:
    if not session.record:
        raise RefusalError(f'no container found for project "{session.name}": not found')
    known = await _replicas(session)
    async with aclosing(session.changes()) as changes:
        async for _ in changes:
            present = await _replicas(session)
            for uid in known | present:
                for event in _events_between(known.get(uid), present.get(uid)):
                    publish(event)
            known = present


async def wait_for_exit(session: Session, container: Container) -> int:
    """Return the exit code of a container's present run, or of the next if it is restarting, once that has ended."""
    listed = container.replica.pod
    async with aclosing(session.changes()) as changes:
        async for _ in changes:
            # Not through `one_offs`, which deletes the pod of a `run --rm` that has ended.
            pod = await find(session.client, PODS, meta.name(listed), meta.namespace(listed))
            if not pod or meta.uid(pod) != meta.uid(listed):
                break
            present = container._replace(replica=replica_of(pod, container.name))
            for run, code in present.exit_codes.items():
                if run not in container.exit_codes:
                    return code
    raise RefusalError(f"{container.name} was removed before its exit code was seen")


async def _replicas(session: Session) -> dict[str, Container]:
    containers = containers_of(await session.all_services())
    return {meta.uid(one.replica.pod): one for one in containers if one.replica.has_pod}


def _events_between(before: Container | None, after: Container | None) -> Iterator[Event]:
    if after is None:
        assert before is not None, "the pod was seen at one of the two times"
        yield _event(before, "destroy", before.id)
        return
    if before is None:
        yield _event(after, "create", after.id)
    ended = {run: code for run, code in after.exit_codes.items() if not before or run not in before.exit_codes}
    for run, code in ended.items():
        if run != after.id:
            yield _event(after, "die", run, exitCode=str(code))
    if after.id and after.id != (before.id if before else ""):
        yield _event(after, "start", after.id)
    if after.id in ended:
        yield _event(after, "die", after.id, exitCode=str(ended[after.id]))
    health = after.replica.health
    if health in (Health.HEALTHY, Health.UNHEALTHY) and (not before or before.replica.health is not health):
        yield _event(after, f"health_status: {health}", after.id)


def _event(container: Container, action: str, run: str, **details: str) -> Event:
    """A container has no ID before its first run. Its pod's UID then takes that place."""
    pod = container.replica.pod
    attributes = details | {"image": pod["spec"]["containers"][0]["image"], "name": container.name}
    return Event(datetime.now(UTC), action, run or meta.uid(pod), container.service, attributes)
