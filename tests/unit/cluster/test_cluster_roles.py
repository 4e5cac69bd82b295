"""The rights of the systems' own users."""

import pytest

from sextant._cluster import roles


@pytest.mark.parametrize("role", ["METRICS", "TELEMETRY", "MESH", "INFERENCE", "PIPELINES"])
def test_a_system_under_the_egress_policy_may_read_its_allow_list(role):
    assert any(rule.startswith("get | core | configmaps | sextant-egress ") for rule in getattr(roles, role))
