"""The pause before a source's program is started again."""

import asyncio
from types import SimpleNamespace

import pytest

from sextant._cluster.addons.inference import sources
from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.stats import SourceStats


@pytest.mark.parametrize(("seconds", "frames", "is_reset"), [(3600, 9, True), (1, 1, False), (3600, 0, False)])
async def test_a_failure_after_a_long_run_with_frames_resets_the_pause(monkeypatch, seconds, frames, is_reset):
    time, pauses, stats = SimpleNamespace(now=0.0), [], SourceStats("door")

    async def run(*_arguments):
        time.now += seconds
        stats.frames += frames
        raise InferenceError("camera ended with code 1")

    async def sleep(pause):
        pauses.append(pause)
        if len(pauses) == 4:
            raise asyncio.CancelledError

    monkeypatch.setattr(sources, "run_source", run)
    catalogue = SimpleNamespace(clock=SimpleNamespace(monotonic=lambda: time.now, sleep=sleep))
    with pytest.raises(asyncio.CancelledError):
        await sources.keep_source_running(SimpleNamespace(command=["camera"]), catalogue, stats)
    assert pauses == pytest.approx([0.5] * 4 if is_reset else [0.5, 1, 2, 4], rel=0.11)
