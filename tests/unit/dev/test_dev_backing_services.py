"""``sextant dev`` waits for a pulled Compose service to listen, and goes on if it never does."""

from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project

POSTGRES = {"ExposedPorts": {"5432/tcp": {}}, "Cmd": ["postgres"]}
WAITING = "waiting up to 90 s for db to listen on port 5432"
WARNING = "warning: db does not listen on port 5432: not waiting for it"


class Clock:
    time = 0.0

    def now(self):
        return self.time

    monotonic = now

    async def sleep(self, seconds):
        self.time += seconds


@pytest.fixture
def deploy(tmp_path, monkeypatch):
    """Deploy ``db``, which started at second 0 and has ``sockets`` from second 7. Return the time and the output."""
    clock = Clock()

    async def run(sockets=(), keys="", config=POSTGRES, node=""):
        async def listening(_pod):
            return sockets if clock.time >= 7 else [("127.0.0.1", 5432)]

        monkeypatch.setattr("sextant._tools.dev.pipeline.backing_services.application_sockets", listening)
        (tmp_path / "compose.yaml").write_text(f"services: {{db: {{image: postgres, {keys}}}}}")
        options, lines = DevOptions(tmp_path, "shop"), []
        release = Release(await read_project(options, "default"), {}, {}, pulled_configs={"postgres": config})
        release.applied = [Mock(obj=obj) for obj in release.project.objects]
        status = {"containerStatuses": [{"state": {"running": {"startedAt": "1970-01-01T00:00:00Z"}}}]}
        rollout = AsyncMock(pods_of=AsyncMock(return_value=[{"spec": {"nodeName": "a"}, "status": status}]))
        target, cache = Mock(layout=Layout(tmp_path)), Mock(root=tmp_path, progress=lines.append)
        target.local_node.name = node
        pipeline = Pipeline(options, target, Mock(clock=clock), cache)
        pipeline._known_ports, pipeline._roll_out = AsyncMock(return_value={}), AsyncMock(return_value=rollout)
        await pipeline._deploy(Mock(release=release))
        assert not release.failures
        return clock.time, lines

    return run


async def test_a_database_is_awaited_until_other_pods_can_reach_it(deploy):
    assert await deploy([("::", 5432)]) == (7, [WAITING])


async def test_one_that_never_listens_is_awaited_once_and_fails_nothing(deploy):
    assert await deploy() == (90, [WAITING, WARNING])
    assert await deploy() == (90, [WARNING])


async def test_one_on_another_port_is_awaited_briefly(deploy):
    assert await deploy([("::", 5433)], "command: -p 5433") == (15, [WAITING, WARNING])


async def test_another_command_is_awaited_briefly_and_draws_no_warning(deploy):
    assert await deploy(keys="command: sleep 1d") == (15, [WAITING.replace("90", "15")])


@pytest.mark.parametrize(
    "case", [{"config": {}}, {"config": {"ExposedPorts": {"53/udp": {}}}}, {"keys": "ports: [5432]"}, {"node": "b"}]
)
async def test_nothing_else_is_awaited(deploy, case):
    assert await deploy(**case) == (0, [])
