"""When cron jobs are due."""

from datetime import datetime, timedelta

import pytest

from sextant._shared.kube.kinds.strategies.batch import schedule_problem
from sextant._systems.kubernetes.controllers.cronjob.planning import (
    SCHEDULED_AT,
    MissedSchedules,
    make_job,
    most_recent_schedule,
)
from sextant._systems.kubernetes.controllers.cronjob.schedule import ScheduleError, parse

at = datetime.fromisoformat
METADATA = {"name": "c", "namespace": "ns", "uid": "u", "creationTimestamp": "2026-06-01T00:00:07Z"}


@pytest.mark.parametrize(
    ("text", "zone", "after", "due"),
    [
        ("0 0 */2 * mon", None, "2026-06-01T00:00Z", "2026-06-03T00:00Z"),
        ("0 0 */1 * mon", None, "2026-06-01T00:00Z", "2026-06-08T00:00Z"),
        ("0 0 * * 1/2", None, "2026-06-05T00:00Z", "2026-06-08T00:00Z"),
        ("*/5 * * * *", "Europe/Berlin", "2026-10-25T02:55+02:00", "2026-10-25T02:00+01:00"),
        ("30 2 * * *", "Europe/Berlin", "2026-10-25T02:30+02:00", "2026-10-26T02:30+01:00"),
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T02:30+01:00", "2026-03-30T02:30+02:00"),
        ("0 0 * * mon", "Europe/Berlin", "2026-03-29T00:00+01:00", "2026-03-30T00:00+02:00"),
        ("@monthly", "Asia/Kathmandu", "2026-06-01T00:00Z", "2026-07-01T00:00+05:45"),
    ],
)
def test_the_next_time(text, zone, after, due):
    assert parse(text, zone).next_after(at(after)) == at(due)


@pytest.mark.parametrize(
    ("odd", "plain"),
    [("0,,30, * * * *", "0,30 * * * *"), ("+5 */+2 * * *", "5 */2 * * *"), ("0 0 *-5 * mon", "0 0 * * mon")],
)
def test_odd_spellings_that_kubernetes_accepts(odd, plain):
    assert schedule_problem(odd) == ""
    assert parse(odd) == parse(plain)


@pytest.mark.parametrize("minute", ["²", "*/²", "9" * 5000], ids=["superscript", "step", "long"])
def test_only_short_ascii_numbers_are_numbers(minute):
    assert schedule_problem(f"{minute} * * * *")
    with pytest.raises(ScheduleError):
        parse(f"{minute} * * * *")


def test_an_interval_counts_from_the_creation():
    start, step = at(METADATA["creationTimestamp"]), timedelta(minutes=90)

    def due(steps, **spec):
        return most_recent_schedule(
            {"metadata": METADATA, "spec": spec}, parse("@every 1h30m"), (start + steps * step).timestamp()
        )

    assert due(0.5) == MissedSchedules(None, 0, start + step)
    assert due(2.5) == MissedSchedules(start + 2 * step, 2, start + 3 * step)
    assert due(2.5, startingDeadlineSeconds=60).is_too_late
    assert schedule_problem("@every day").startswith("failed to parse duration @every day: ")


def test_a_job_is_told_its_time_in_the_schedules_zone():
    cron_job = {"metadata": METADATA, "spec": {"timeZone": "Asia/Tokyo", "jobTemplate": {"spec": {}}}}
    job = make_job(cron_job, at("2026-06-01T00:00Z"))
    assert job["metadata"]["annotations"][SCHEDULED_AT] == "2026-06-01T09:00:00+09:00"
