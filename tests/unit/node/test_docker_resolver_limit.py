"""The limit of open queries at Docker's name server."""

from unittest.mock import AsyncMock, Mock

from sextant._systems.kubernetes.node.net import docker_resolver
from tests.support.waits import becomes


async def test_a_busy_pod_does_not_use_up_the_queries_of_another(monkeypatch):
    monkeypatch.setattr(docker_resolver, "resolve", AsyncMock(return_value=b"reply"))
    resolvers, busy, quiet = docker_resolver.DockerResolvers(Mock()), Mock(), Mock()
    for listener in [*[busy] * 200, quiet]:
        resolvers._receive(listener, None, "default.svc", b"query", ("127.0.0.1", 1))
    await becomes(lambda: not resolvers._open_queries)
    assert (busy.sendto.call_count, quiet.sendto.call_count) == (128, 1)
    await resolvers.stop()
