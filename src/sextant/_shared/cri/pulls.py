"""Waits for a pull as long as the runtime makes progress.

The CRI's ``PullImage`` reports nothing until it ends, and a healthy download can take hours. A runtime ends a pull
whose registry is silent, but cannot if it is frozen itself, or if its unpacking hangs. So the caller asks it now and
then how many bytes its images use, and gives up if it gets no answer, or the same one for a long time.
"""

import asyncio
from collections.abc import Awaitable, Callable

from sextant._shared.cri.json_calls import PULL_SECONDS, CRIError
from sextant._shared.foundation.clock import Clock, SystemClock, timeout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject

POLL_SECONDS = 60.0
ANSWER_SECONDS = 300.0

type ImageCall = Callable[[str, JSONObject], Awaitable[JSONObject]]
"""Calls a method of the runtime's ImageService, without a deadline."""


async def pull_image(call: ImageCall, request: JSONObject, clock: Clock | None = None) -> JSONObject:
    """Call ``PullImage``, and return its reply.

    Raises:
        CRIError: DEADLINE_EXCEEDED if the runtime makes no progress. The errors of ``call`` are passed on.

    """
    pull = asyncio.ensure_future(call("PullImage", request))
    stall = asyncio.create_task(_wait_for_stall(call, clock or SystemClock()), name="pull progress")
    try:
        await asyncio.wait([pull, stall], return_when=asyncio.FIRST_COMPLETED)
        if pull.done():
            return pull.result()
        raise CRIError("DEADLINE_EXCEEDED", f"PullImage: {stall.result()}")
    finally:
        pull.cancel()
        stall.cancel()
        await asyncio.gather(pull, stall, return_exceptions=True)


async def _wait_for_stall(call: ImageCall, clock: Clock) -> str:
    """Return the reason to give up, once there is one."""
    last_used: int | None = None
    changed_at = clock.monotonic()
    while clock.monotonic() - changed_at < PULL_SECONDS:
        await clock.sleep(POLL_SECONDS)
        try:
            async with timeout(clock, ANSWER_SECONDS):
                used = _used_bytes(await call("ImageFsInfo", {}))
        except TimeoutError:
            return f"the runtime has not answered for {ANSWER_SECONDS:.0f} s"
        except SextantError:  # a refusal shows no progress. If the runtime is gone, the pull fails by itself
            continue
        if used != last_used:
            last_used, changed_at = used, clock.monotonic()
    return f"the runtime has made no progress for {PULL_SECONDS:.0f} s"


def _used_bytes(reply: JSONObject) -> int:
    systems = reply.get("imageFilesystems") or ()
    return sum(int((system.get("usedBytes") or {}).get("value") or 0) for system in systems)
