"""The variables of an exec process, and the statistics of a container's cgroup."""

import errno
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._systems.containers.docker.api.streams import create_exec
from sextant._systems.containers.docker.container import Container, Endpoint, State
from sextant._systems.containers.docker.networks import links
from sextant._systems.containers.docker.streams.execs import Execs
from sextant._systems.containers.docker.streams.stats import sample_stats
from sextant._systems.containers.runtime.pods.state import RUNNING


def running(name, **fields):
    config = {"Hostname": name, "Env": ["DB_NAME=shop"]}
    return Container(name, name, 0, "", config, {"NetworkMode": "host"}, state=State("running"), **fields)


def store_of(*containers):
    task = SimpleNamespace(state=RUNNING, cgroups_path="/a", pid=0)
    return Mock(all=lambda: containers, get=lambda _: containers[0], task=lambda _: task, lock=lambda _: AsyncMock())


async def test_a_containers_variables_override_those_of_its_links_in_an_exec():
    store = store_of(running("web", links={"db": "db"}), running("db", networks={"bridge": Endpoint()}))
    daemon = Mock(pods=AsyncMock(), spawn=lambda work, _: work.close())
    execs = Execs(daemon, store)
    networks = SimpleNamespace(environment=lambda container: links.environment(container, store))
    engine = SimpleNamespace(store=store, networks=networks, streams=SimpleNamespace(execs=execs))
    reply = await create_exec(Mock(engine=engine, json_body=AsyncMock(return_value=b'{"Cmd": ["env"]}')))
    await execs.start(execs.get(json.loads(reply.body)["Id"]), ())
    variables = daemon.pods.execs.start.call_args.kwargs["overrides"].fields["env"]
    assert {"DB_NAME=shop", "DB_ENV_DB_NAME=shop"} <= set(variables)


async def first_sample(error_number):
    cgroups = Mock(version=2, read=Mock(side_effect=OSError(error_number, "failed")))
    daemon = SimpleNamespace(context=SimpleNamespace(cgroups=cgroups), now=int)
    container = running("web")
    return await anext(sample_stats(daemon, store_of(container), container))


@pytest.mark.parametrize("error_number", [errno.ENOENT, errno.ENODEV])
async def test_a_cgroup_that_is_gone_has_no_usage(error_number):
    assert "usage" not in (await first_sample(error_number))["memory_stats"]


async def test_an_unreadable_cgroup_is_not_shown_as_idle():
    with pytest.raises(OSError, match="failed"):
        await first_sample(errno.EMFILE)
