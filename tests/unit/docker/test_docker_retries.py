"""What the engine does while a restart keeps failing, or a port waits for its address."""

import asyncio
import contextlib
import errno
from types import SimpleNamespace

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.containers.docker.container import Container, State
from sextant._systems.containers.docker.containers import supervisor
from sextant._systems.containers.docker.model.extension import ContainerExtension
from sextant._systems.containers.docker.model.ports import Binding
from sextant._systems.containers.docker.networks import ports
from sextant._systems.containers.docker.networks.listeners import Listener
from sextant._systems.containers.docker.networks.port_rights import Access


async def test_a_restart_that_fails_before_its_launch_shows_the_cause(monkeypatch):
    async def fail(*_):
        raise ConnectionRefusedError("the API server does not answer")

    monkeypatch.setattr(supervisor, "require_no_workload", fail)
    container = Container("1", "web", 0, "", {}, {}, state=State("restarting"))
    clock = VirtualClock()
    daemon = SimpleNamespace(clock=clock, is_shutting_down=False, spawn=lambda work, _: work.close())
    parts = SimpleNamespace(daemon=daemon, store=SimpleNamespace(lock=contextlib.nullcontext))
    attempt = asyncio.create_task(supervisor.Supervisor(parts)._restart_after(container, 0, 0))
    await clock.advance(1)
    await attempt
    assert container.state.status == "restarting"
    assert "the API server does not answer" in container.state.error


async def test_a_port_that_gets_its_address_late_leaves_loopback(monkeypatch):
    async def open_listener(_rights, binding, port, _address):
        return Listener(binding, port)

    monkeypatch.setattr(ports, "Listeners", lambda *_: SimpleNamespace(open=open_listener))
    extension = ContainerExtension(namespace="default", project="shop")
    container = Container("1", "web", 0, "", {"ExposedPorts": {"80/tcp": {}}}, {}, extension=extension)
    container.ports = {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "28098"}]}
    written = Binding(80, "tcp", "192.0.2.10", range(8098, 8099))
    spare = Listener(written._replace(host_ip=""), 28098)
    mapping = ports._Mapping(spare, OSError(errno.EADDRNOTAVAIL, "no such address"), awaited=written)
    rights = SimpleNamespace(container=container, access=lambda *_: Access.FULL)
    published = ports._Published(rights, "172.18.0.2", [mapping])
    saved, clock = [], VirtualClock()
    store = SimpleNamespace(all=lambda: [container], checkpoint=saved.append)
    rootless = SimpleNamespace(is_separate=True)
    table = ports.Ports(SimpleNamespace(clock=clock, spawn=lambda *_: None), store, None, rootless)
    table._published[container.id] = published

    waiting = asyncio.create_task(table._await_addresses(published))
    for _ in range(3):
        await clock.advance(1)
    assert waiting.done()
    await waiting
    assert container.ports == {"80/tcp": [{"HostIp": "192.0.2.10", "HostPort": "8098"}]}
    assert saved == [container]
    assert mapping.former is None
