"""Untidy requests have the same outcome as with otelcol and Prometheus, but for the listed differences."""

import pytest

from tests.support.collectors import needs_otelcol
from tests.support.effort import scaled
from tests.support.peers import needs_peer
from tests.support.sloppy_telemetry.runner import compare_collectors, compare_metrics_servers

pytestmark = pytest.mark.timeout(scaled(300))


@needs_otelcol
async def test_the_collector(tmp_path):
    assert not (await compare_collectors(tmp_path, seed=1, count=scaled(300))).unlisted


@needs_peer("prometheus")
def test_the_metrics_server(tmp_path):
    assert not compare_metrics_servers(tmp_path, seed=1, count=scaled(300)).unlisted
