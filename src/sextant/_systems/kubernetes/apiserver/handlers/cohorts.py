"""Cohort scheduling of concurrent creates (Larus and Parkes, 2002).

The code and tables that one create runs through are larger than a core's caches, so creates that run one after the
other each find them cold. If they yield to the event loop between the stages, each stage runs for all of them in a row.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.objects.contract import AdmissionHooks
from sextant._systems.kubernetes.apiserver.persistence.fencing import Reservation

SMALLEST_COHORT: Final = 4
"""With fewer creates in progress, none yields."""


class Cohort:
    """The creates that are in progress. As a context manager it counts one. No member ever waits for a slow one."""

    def __init__(self) -> None:
        self._size = 0

    def __enter__(self) -> None:
        self._size += 1

    def __exit__(self, *_error: object) -> None:
        self._size -= 1

    async def end_stage(self) -> None:
        if self._size >= SMALLEST_COHORT:
            await asyncio.sleep(0)  # noqa: TID251 - yields to the loop, waits for no time


class StagedAdmission:
    """Admission hooks that end a stage at the points where a webhook may suspend a write too."""

    def __init__(self, hooks: AdmissionHooks, cohort: Cohort) -> None:
        self._hooks = hooks
        self._cohort = cohort

    async def mutate(self, new: JSONObject, old: JSONObject | None) -> None:
        await self._cohort.end_stage()
        await self._hooks.mutate(new, old)
        await self._cohort.end_stage()

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> Sequence[Reservation] | None:
        await self._cohort.end_stage()
        return await self._hooks.validate(new, old)
