"""Errors that are still in the log of a running container: their age, and when they are over."""

from dataclasses import replace

import pytest

from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.log_reader import _tail, run_of
from sextant._tools.diagnosis.pods import containers
from sextant._tools.diagnosis.report import format_findings
from tests.unit.diagnosis.test_diagnosis_of_compose_evidence import request
from tests.unit.diagnosis.test_diagnosis_of_compose_projects import project, serves
from tests.unit.diagnosis.test_diagnosis_of_managed_clusters import ago

ERROR = "redis.exceptions.ConnectionError: Error -3 connecting to reddis:6379. Temporary failure in name resolution."
TRACE = ("Traceback (most recent call last):", '  File "/code/app.py", line 9, in hello', ERROR)
FAILED = [(70, line) for line in (request("GET /", 500), *TRACE)]


def answers(path, status=200):
    return [(age, request(f"GET {path}", status)) for age in (50, 40, 30)]


def report(folder, log, **options):
    state = project(folder, web=serves(8000), redis=serves(6379), **options)
    [web] = containers(state.get("Pod", "shop", "web-0"))
    body = "\n".join(f"{ago(age)} {line}" for age, line in log).encode()
    tail = _tail(body, web, run_of(state, web), previous=False)
    return "\n".join(format_findings(diagnose(replace(state, logs=[tail]))))


@pytest.mark.parametrize("by_compose", [True, False])
def test_a_failed_connection_is_over_once_its_request_keeps_succeeding(tmp_path, by_compose):
    assert report(tmp_path, [*FAILED, *answers("/")], by_compose=by_compose) == ""


@pytest.mark.parametrize(
    ("log", "age"),
    [
        (FAILED, 70),
        ([*FAILED, *answers("/about")], 70),
        ([*FAILED, *answers("/")[:1]], 70),
        ([*FAILED[1:], *answers("/")], 70),
        ([*FAILED, (60, ERROR), *answers("/")], 60),
    ],
    ids=["no request", "another route", "one success", "in the background", "also in the background"],
)
def test_otherwise_it_is_reported_with_its_age(tmp_path, log, age):
    text = report(tmp_path, log)
    assert "it connects to reddis" in text
    assert f"last logged {age} s ago" in text


def test_a_failing_route_has_an_age_however_much_was_logged_since(tmp_path):
    assert "last logged 30 s ago" in report(tmp_path, [*answers("/", 500), *[(5, "tick")] * 50])


def test_an_age_is_given_once(tmp_path):
    assert report(tmp_path, [(age, "ERROR: out of paper") for age in (30, 20, 10)]).count("10 s ago") == 1
