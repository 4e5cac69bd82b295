"""Sextant refuses the objects that kube-apiserver refuses, at the same fields. Both are held to one table."""

import pytest

from sextant._shared.kube.client.resources import SERVICEACCOUNTS
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.support.apiservers import bare_cluster, eventually
from tests.support.peers import needs_peer, peer
from tests.support.validation import disagreements
from tests.support.validation_cases import CASES, RECENT_CASES


async def test_sextant_judges_as_the_table_says():
    async with bare_cluster() as cluster:
        client = cluster.client()
        await eventually(client.create, SERVICEACCOUNTS, {"metadata": {"name": "tested"}}, "default")
        assert not "\n".join(await disagreements(client, CASES + RECENT_CASES))


@pytest.mark.ci
@needs_peer("kube-apiserver")
@pytest.mark.timeout(300)
async def test_kube_apiserver_judges_as_the_table_says(tmp_path):
    async with started(Commands([peer("kube-apiserver")], SEXTANT.etcd), tmp_path) as server:
        await eventually(server.client.create, SERVICEACCOUNTS, {"metadata": {"name": "tested"}}, "default")
        is_recent = int((await server.client.call("GET", "/version"))["minor"].rstrip("+")) >= 37
        assert not "\n".join(await disagreements(server.client, CASES + RECENT_CASES if is_recent else CASES))
