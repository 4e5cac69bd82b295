"""What a project's record keeps of builds and syncs."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.images.building.secrets import BuildSecrets
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.kube.kinds.project_updates import RECORD_LABEL, updates_in
from sextant._tools.console.web import projects as projects_module
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.updates import UpdateRecorder
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.project import BuildKind, Source
from tests.support.waits import until

SECRETS = BuildSecrets({"env": b"LICENCE='plum tree'\n"})
WEB = Source("web", Path(), BuildKind.DOCKERFILE, build_args={"NPM_TOKEN": "quince", "MODE": "test"}, secrets=SECRETS)


@pytest.fixture
def client():
    return Mock(clock=SystemClock(), patch=AsyncMock())


@pytest.fixture
def recorder(client, tmp_path):
    return UpdateRecorder(client, DevOptions(tmp_path, "shop"), "default")


def written(client, kind):
    patches = (call.args[2]["data"] for call in client.patch.await_args_list)
    return [update for data in patches for update in updates_in(data, kind).values()]


async def fail_build(recorder, error):
    async def build():
        async with recorder.building([WEB]):
            await until(lambda: recorder._client.patch.await_count)  # the record is written beside the build
            raise error

    with pytest.raises(type(error)):
        await build()


async def test_an_error_is_kept_without_secrets_and_colours(client, recorder):
    await fail_build(recorder, DevError("\x1b[31mtest\x1b[0m of quince, plum tree\nat https://me:pear@host/\udcff"))
    assert [(one.outcome, one.error) for one in written(client, "build")] == [
        ("running", ""),
        ("failed", "test of ***, ***\nat https://me:***@host/\\udcff"),
    ]


async def test_a_long_error_keeps_both_ends(client, recorder):
    await fail_build(recorder, DevError(f"first {'word ' * 2000}last"))
    text = written(client, "build")[-1].error
    assert (text[:5], text[-4:], len(text)) == ("first", "last", 4003)


async def test_a_cancelled_build_does_not_stay_running(client, recorder):
    await fail_build(recorder, asyncio.CancelledError())
    assert written(client, "build")[-1].outcome == "interrupted"


async def test_the_console_shows_a_build_as_running_only_while_its_process_lives(client, recorder):
    async def listed(resource, *_, **__):
        record = {"metadata": {"namespace": "default", "labels": {RECORD_LABEL: "shop"}}}
        return {"items": [record | client.patch.await_args.args[2]] if resource.kind == "ConfigMap" else []}

    async def shown(now):
        projects, _ = await projects_module.read_projects(Mock(clock=VirtualClock(now), list=listed), "default")
        build = projects["shop", "default"].builds["web"]
        return build.outcome, build.time

    clock = client.clock = VirtualClock(1000)
    async with recorder.building([WEB]):
        await clock.advance(600)
        assert await shown(1650) == ("running", 1000)
        assert await shown(1700) == ("interrupted", 1000)  # as if it were killed now
    await clock.advance(600)
    assert await shown(9000) == ("succeeded", 1600)


@pytest.mark.parametrize("code", [403, 404, 500])
async def test_a_refused_write_fails_no_build_and_is_made_up_for(client, recorder, code):
    client.patch.side_effect = failure(code, "Refused", "no")
    async with recorder.building([WEB]):
        pass
    client.patch = AsyncMock()
    await recorder.flush()
    await recorder.flush()
    assert [one.outcome for one in written(client, "build")] == ["succeeded"]


@pytest.mark.parametrize("text", ["", "[]", '{"version": 2, "outcome": "succeeded", "time": 1}'])
def test_an_unreadable_update_is_no_success(text):
    assert updates_in({"build.web": text}, "build")["web"].outcome == "unknown"
