"""Lets other requests run between the stages of a large object's write, each of which walks the whole object."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from sextant.apiserver.objects.contract import AdmissionHooks, WriteOptions
from sextant.apiserver.persistence.fencing import Reservation
from sextant.foundation._timeslices import TimeSlice
from sextant.foundation.clock import Clock
from sextant.foundation.jsonio import JSONObject

LARGE_BYTES: Final = 128 * 1024


async def end_stage(encoded: bytes, clock: Clock) -> None:
    """Wait for a new time slice if the ``encoded`` object is large."""
    if len(encoded) > LARGE_BYTES:
        await TimeSlice(clock).wait()


def staged(options: WriteOptions, encoded: bytes, clock: Clock) -> WriteOptions:
    """Return options that end stages around admission, where a webhook may suspend a write too."""
    if len(encoded) <= LARGE_BYTES or isinstance(options.admission, _SlicedAdmission):
        return options
    return replace(options, admission=_SlicedAdmission(options.admission, TimeSlice(clock)))


class _SlicedAdmission:
    def __init__(self, hooks: AdmissionHooks, time_slice: TimeSlice) -> None:
        self._hooks = hooks
        self._time_slice = time_slice

    async def mutate(self, new: JSONObject, old: JSONObject | None) -> None:
        await self._time_slice.next()
        await self._hooks.mutate(new, old)
        await self._time_slice.next()

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> Sequence[Reservation] | None:
        await self._time_slice.next()
        return await self._hooks.validate(new, old)
