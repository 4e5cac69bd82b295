"""Sextant and kube-apiserver answer a seeded round of sloppy requests alike."""

import pytest

from tests.support.peers import needs_peer, peer
from tests.support.sloppy.generator import round_of
from tests.support.sloppy.runner import compare

TITLES = ("widget", "deployment", "scale", "eviction", "lease", "event", "configmap-plain")


@needs_peer("kube-apiserver")
@pytest.mark.timeout(400)
@pytest.mark.ci
async def test_sloppy_requests_differ_only_in_accepted_ways(tmp_path):
    requests = [request for request in round_of(seed=1, count=2000) if request.target.title in TITLES]
    runner = await compare(peer("kube-apiserver"), tmp_path, requests)
    assert runner.findings == []
    assert runner.codes[200] + runner.codes[201] > 150
