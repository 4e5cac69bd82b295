"""The refresh loop shared by all polling service discovery mechanisms."""

import logging
from collections.abc import Awaitable, Callable, Sequence

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.promlib.discovery.metrics import CONFIG_NAME, REFRESH_FAILURES
from sextant._shared.promlib.discovery.target_group import Publish, TargetGroup

_LOGGER = logging.getLogger("sextant.scrape.discovery")


async def refresh_loop(
    kind: str,
    interval: float,
    refresh: Callable[[], Awaitable[Sequence[TargetGroup]]],
    publish: Publish,
    clock: Clock,
) -> None:
    """Call ``refresh`` every ``interval`` seconds and pass the target groups that it returns to ``publish``.

    If it fails, the previous targets are kept, and a warning names the discovery mechanism ``kind``.
    """
    REFRESH_FAILURES.inc(CONFIG_NAME.get(), kind, by=0)
    async for attempt in every(
        interval,
        f"{kind} discovery",
        clock,
        _LOGGER,
        first_after=0,
        foreseen=Exception,
        complaint=f"Unable to refresh target groups of {kind} discovery",
    ):
        with attempt:
            publish(await refresh())
        if attempt.has_failed:
            REFRESH_FAILURES.inc(CONFIG_NAME.get(), kind)
