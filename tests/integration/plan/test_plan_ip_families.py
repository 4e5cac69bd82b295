"""The copy has the IP families of its source."""

import pytest

from sextant._shared.kube.client.resources import NODES, SERVICECIDRS, SERVICES
from sextant._tools.plan.copy.ranges import service_ranges
from sextant._tools.plan.model import Snapshot


def named(name, **spec):
    return {"metadata": {"name": name, "namespace": "default"}, "spec": spec}


DUAL_NODES = [named("n", podCIDRs=["10.1.0.0/24", "fd01::/64"])]


@pytest.mark.parametrize(
    ("objects", "ranges"),
    [
        ({}, ["10.96.0.0/16"]),
        ({SERVICECIDRS: [named("kubernetes", cidrs=["fd00::/108", "10.0.0.0/24"])]}, ["fd00::/108", "10.0.0.0/24"]),
        (
            {
                SERVICECIDRS: [named("a", cidrs=["10.0.0.0/24"]), named("kubernetes", cidrs=["fd00::/108"])],
                NODES: DUAL_NODES,
            },
            ["fd00::/108"],
        ),
        (
            {SERVICES: [named("a", clusterIP="10.0.0.5"), named("kubernetes", clusterIP="fd00::1")]},
            ["fd00::/108", "10.0.0.0/12"],
        ),
        ({SERVICES: [named("a", clusterIP="10.0.0.5")], NODES: DUAL_NODES}, ["10.0.0.0/12", "fd00:10:96::/112"]),
    ],
)
def test_the_ranges_are_read_or_inferred(objects, ranges):
    found = service_ranges(Snapshot("test", {}, 0.0, objects=objects))
    assert list(map(str, found.by_family().values())) == ranges
