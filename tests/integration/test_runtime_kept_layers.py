"""Writable layers that several containers have, through the CRI boundary."""

from unittest.mock import AsyncMock

import pytest

from sextant._shared.cri.annotations import KEPT_LAYER
from sextant._systems.containers.runtime.cri.runtime_service import RuntimeService
from tests.support.runtimes import config_for, needs_containers, runtime

pytestmark = [pytest.mark.long, *needs_containers]


async def test_a_named_layer_lasts_until_its_last_container_is_removed(tmp_path):
    async with runtime(tmp_path) as cri:
        sandbox = await cri.sandbox("p")
        made = []

        async def runs_seen(layer):
            command = ["sh", "-c", "echo >>/runs; exit $(wc -l </runs)"]
            made.append(await cri.run(sandbox, f"c{len(made)}", command, annotations={KEPT_LAYER: layer}))
            return (await cri.finished(made[-1]))["exitCode"]

        assert [await runs_seen(layer) for layer in ("a", "a", "b", "", "")] == [1, 2, 1, 1, 1]
        await cri.call("RemoveContainer", containerId=made[0])
        assert await runs_seen("a") == 3
        for container in made:
            await cri.call("RemoveContainer", containerId=container)
        assert await runs_seen("a") == 1


@pytest.mark.parametrize("kind", ["containers", "sandboxes"])
async def test_a_named_layer_outlasts_records_that_a_power_loss_has_emptied(tmp_path, monkeypatch, kind):
    config = config_for(tmp_path)

    async def runs_seen(pod):
        async with runtime(tmp_path, config) as cri:
            sandbox = await cri.sandbox(pod)
            command = ["sh", "-c", "echo >>/runs; exit $(wc -l </runs)"]
            status = await cri.finished(await cri.run(sandbox, "c", command, annotations={KEPT_LAYER: "a"}))
            await cri.call("StopPodSandbox", podSandboxId=sandbox)
            return status["exitCode"]

    with monkeypatch.context() as patch:
        patch.setattr(RuntimeService, "StopAll", AsyncMock(return_value={}))  # it would remove the container
        assert await runs_seen("before") == 1
    (record,) = tmp_path.glob(f"runtime/state/{kind}/*.json")
    record.write_bytes(b"")
    assert await runs_seen("after") == 2
