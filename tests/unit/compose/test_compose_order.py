"""The order in which services are acted on."""

import threading

import pytest

from sextant._tools.compose.steps.order import in_order


def test_independent_services_are_acted_on_together_and_others_in_order():
    together, seen = threading.Barrier(2), []

    def act(service):
        if service != "web":
            together.wait(60)
        seen.append(service)

    in_order({"web": ["db", "cache"], "db": [], "cache": []}, act)
    assert seen[2:] == ["web"]


def test_the_first_failure_cancels_the_others_and_nothing_more_begins():
    cancelled, seen = threading.Event(), []

    def act(service):
        if service == "slow":
            cancelled.wait(60)
        seen.append(service)
        raise ValueError(service)

    with pytest.raises(ValueError, match="db"):
        in_order({"slow": [], "db": [], "web": ["db"]}, act, cancelled.set)
    assert seen == ["db", "slow"]


def test_containers_whose_labels_form_a_cycle_are_all_reached():
    seen = []
    in_order({"a": ["b"], "b": ["a"]}, seen.append)
    assert sorted(seen) == ["a", "b"]
