"""The pod lifecycle event generator (PLEG): reports which pods have changed in the container runtime."""

import logging
from collections.abc import Callable

from sextant._shared.foundation.clock import Clock, polling
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._systems.kubernetes.node.cri import POD_UID, CRIClient, CRIError

logger = logging.getLogger("sextant.node.pleg")

RELIST_SECONDS = 1.0
_EVENTED_RELIST_SECONDS = 5.0
"""The interval beside the events, of which a runtime may lose some."""


async def follow(
    cri: CRIClient, clock: Clock, on_change: Callable[[str], None], on_connect: Callable[[], None]
) -> None:
    """Call ``on_change`` with the UID of each changed pod, from the runtime's events and by relisting.

    ``on_connect`` is called when the event stream has started.

    Raises:
        CRIError: the runtime ended the stream or does not answer.

    """
    try:
        await first_of(
            cri.follow(on_connect, on_change), _relist(cri, polling(clock), on_change, _EVENTED_RELIST_SECONDS)
        )
    except CRIError as error:
        if error.code != "UNIMPLEMENTED":
            raise
        await _relist(cri, clock, on_change, RELIST_SECONDS)
    raise CRIError("UNAVAILABLE", "the runtime ended the stream of container events")


async def _relist(cri: CRIClient, clock: Clock, on_change: Callable[[str], None], seconds: float) -> None:
    before: set[tuple[str, str, str]] = set()
    # A runtime that does not answer ends the event stream too, so that the caller connects again.
    async for attempt in every(seconds, "container relist", clock, logger, first_after=0, fatal=CRIError):
        with attempt:
            items = [*await cri.sandboxes(), *await cri.containers()]
            now = {(item["labels"].get(POD_UID, ""), item["id"], item["state"]) for item in items}
            for uid in {uid for uid, _, _ in now ^ before}:
                on_change(uid)
            before = now
