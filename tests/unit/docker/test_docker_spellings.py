"""The spellings of values that Docker reads, and those that it refuses."""

import pytest

from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.images.changes import apply_changes
from sextant._systems.containers.docker.model.config import parse_create
from sextant._systems.containers.docker.model.decoding import decode, parse_json
from sextant._systems.containers.docker.model.signals import parse_signal
from sextant._systems.containers.docker.networks.network import NetworkRequest
from sextant._systems.containers.docker.times import SECOND, parse_time


@pytest.mark.parametrize(("text", "seconds"), [("+7", 7), ("1970-01-02Z", 86400), ("1970-01-02+01:00", 82800)])
def test_a_time(text, seconds):
    assert parse_time(text, now=0) == seconds * SECOND


def test_the_number_of_a_signal_may_have_a_sign_and_zeros():
    assert [parse_signal(text) for text in ("09", "+9", "10", "kill")] == [9, 9, 10, 9]
    with pytest.raises(InvalidParameterError):
        parse_signal("00")


def test_null_in_a_filter_is_an_empty_text():
    assert Filters('{"name": [null]}').get("name") == [""]


def test_a_later_null_empties_a_map_but_not_a_text():
    request = decode(b'{"Name": "a", "name": null, "Labels": {"a": ""}, "labels": null}', NetworkRequest)
    assert (request.name, bool(request.labels)) == ("a", False)


@pytest.mark.parametrize("body", [b'{"a": NaN}', b"{}{}", b"\xef\xbb\xbf{}", b'{"a": "\n"}', b" "])
def test_what_go_refuses_is_refused(body):
    with pytest.raises(InvalidParameterError, match="invalid JSON"):
        parse_json(body)


def test_a_change_of_a_variable_leaves_entries_without_a_value_alone():
    changed = apply_changes({"Env": ["", "UNSET", "A=1"]}, ["ENV A=2 B=3"])
    assert changed["Env"] == ["", "UNSET", "A=2", "B=3"]


def test_a_value_that_is_switched_off_matches_nothing_exactly():
    filters = Filters('{"health": {"none": false, "healthy": true}}')
    assert [filters.matches_exactly("health", text) for text in ("none", "healthy")] == [False, True]
    assert filters.matches_value("health", "none")


def test_a_later_null_removes_the_networking_config():
    body = b'{"Image": "a", "NetworkingConfig": {"EndpointsConfig": {"n": {}}}, "networkingconfig": null}'
    assert parse_create(body, (1, 45)).endpoints == {}
