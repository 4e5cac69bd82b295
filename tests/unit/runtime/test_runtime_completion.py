"""What is logged of a call that fails after its client has gone."""

import asyncio
import logging

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.containers.runtime.errors import UnavailableError
from sextant._systems.containers.runtime.system.completion import complete


@pytest.mark.parametrize(("failure", "level"), [(UnavailableError("shutting down"), "INFO"), (KeyError(), "ERROR")])
async def test_a_refusal_is_no_error(failure, level, caplog):
    has_begun, may_fail = asyncio.Event(), asyncio.Event()

    async def work():
        has_begun.set()
        await may_fail.wait()
        raise failure

    caplog.set_level(logging.INFO, "sextant.runtime.cri")
    async with StandaloneHost("runtime") as host:
        call = asyncio.create_task(complete(host, work(), "RunPodSandbox"))
        await has_begun.wait()
        call.cancel()
        may_fail.set()
        await asyncio.wait([call])
    assert [record.levelname for record in caplog.records] == [level]
