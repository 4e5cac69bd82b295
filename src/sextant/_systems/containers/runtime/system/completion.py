"""Finishing a call's work after its client has gone: half a start or stop is worse than one that nobody waits for."""

import asyncio
import logging
from collections.abc import Awaitable

from sextant._shared.foundation.component import Host
from sextant._systems.containers.runtime.errors import CRIError

logger = logging.getLogger("sextant.runtime.cri")


async def complete[T](host: Host, work: Awaitable[T], name: str) -> T:
    """Run ``work`` to completion even if the caller is cancelled."""
    result: asyncio.Future[T] = asyncio.get_running_loop().create_future()

    async def run() -> None:
        try:
            value = await work
        except Exception as problem:
            if not result.done():
                result.set_exception(problem)
            elif isinstance(problem, CRIError):
                logger.info("%s, whose client has gone: %s: %s", name, problem.code, problem)
            else:
                logger.exception("%s failed after its client had gone", name)
        else:
            if not result.done():
                result.set_result(value)

    host.spawn(run(), name=name)
    return await result
