"""What ``alerts test`` concludes from Alertmanager's counters while other alerts are sent."""

from collections import Counter

import pytest

from sextant._cluster.alertmanager.delivery import _BEGUN, _FAILURES, _REQUESTS, _delivery
from sextant._tools.cli.commands.alerts import _verdict


@pytest.mark.parametrize(
    ("begun", "requests", "failures", "verdict"),
    [
        (1, 2, 1, "delivered"),
        (2, 2, 0, "delivered"),
        (2, 2, 1, "unsure"),
        (2, 1, 0, "unsure"),
        (2, 2, 2, "not delivered"),
    ],
)
def test_another_alerts_notification_is_not_taken_for_the_tests(begun, requests, failures, verdict):
    counts = Counter({(_BEGUN, "email"): begun, (_REQUESTS, "email"): requests, (_FAILURES, "email"): failures})
    delivery = _delivery("email", 1, counts, [])
    assert _verdict(delivery, 60).partition(":")[0] == verdict
    assert delivery.is_complete == (verdict == "delivered")
