"""The ports that tests give their servers."""

import itertools

import pytest

from sextant._systems.mesh.inject.prometheus import merge_metrics
from sextant._tools.testkit import ports

pytestmark = pytest.mark.slow


def test_the_mesh_accepts_each_as_an_applications_port():
    listed = ",".join(map(str, itertools.islice(ports._candidates(), 65_536)))
    _, targets = merge_metrics({"prometheus.istio.io/scrape-targets": listed}, by_default=True)
    assert len(targets) == 65_536
