"""A service never runs twice, loses no acknowledged record, and always comes back, in whatever order commands come.

``python -m tests.support.ownership`` plays further sequences, and replays one that has failed.
"""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.clusters import needs_node, until
from tests.support.effort import scaled
from tests.support.ownership.machine import CURRENT, LAST, Releases, open_folder
from tests.support.ownership.sequence import Setup, new_sequence
from tests.support.rootless import why_not_rootless

pytestmark = [*needs_node, pytest.mark.timeout(1800)]

STEPS = 30
# Each owner follows each other one, with a restore, a move and each kind of fault in between.
SHORT_ROUND = """
docker-up sextant-up sextant-run docker-up kill-monitor dev snapshot docker-up to-containers restore-last-snapshot
sextant-stop sextant-run sextant-up move sextant-up crash-on-full-disk reboot move dev sextant-down-v docker-up
"""


@pytest.fixture(scope="module")
def releases():
    with open_folder("releases-") as folder:
        yield Releases(folder)


@pytest.mark.ci
def test_a_short_round(releases, tmp_path):
    with new_sequence(Setup(), releases, tmp_path) as sequence:
        for step in SHORT_ROUND.split():
            sequence.play(step)


@pytest.mark.long
@pytest.mark.parametrize("tool", ["docker", "sextant"])
def test_a_later_container_does_not_stand_in_for_a_restored_one(releases, tmp_path, tool):
    steps = f"{tool}-up snapshot {tool}-down {tool}-up restore-last-snapshot move docker-up docker-down-v {tool}-up"
    with new_sequence(Setup(), releases, tmp_path) as sequence:
        for step in steps.split():
            sequence.play(step)


@pytest.mark.long
def test_up_replaces_a_later_container_whose_anonymous_volume_a_restore_has_taken(releases, tmp_path):
    steps = """
    docker-up sextant-down snapshot docker-up sextant-stop docker-down sextant-run restore-last-snapshot
    sextant-up docker-run sextant-up restore-last-snapshot sextant-up dev
    """
    with new_sequence(Setup(), releases, tmp_path) as sequence:
        for step in steps.split():
            sequence.play(step)


@pytest.mark.long
def test_status_and_why_name_the_service_that_a_full_disk_keeps_down(releases, tmp_path):
    with new_sequence(Setup(), releases, tmp_path) as sequence, ThreadPoolExecutor() as pool:
        machine, is_over = sequence.machine, threading.Event()

        def keep_full():
            while not is_over.wait(0.01):
                machine.fill_disk()

        def is_named():
            status, why = machine.sextant("status"), machine.sextant("why")
            named = "shop-files-1 cannot start, and keeps trying"
            return named in status.err and why.code == 1 and named in why.out and "is full" in why.out

        sequence.play("sextant-up")
        filling = pool.submit(keep_full)
        try:
            until(lambda: "is full" in machine.sextant("status").out)
            sequence.kill_service()
            until(is_named, 180)
        finally:
            is_over.set()
        filling.result()
        machine.free_disk()
        until(lambda: "running" in machine.sextant("compose", "ps", "files", "--format", "{{.State}}").out, 180)


def play_random_steps(setup, seed, releases, logs):
    with new_sequence(setup, releases, logs) as sequence:
        for step in sequence.random_steps(seed, STEPS):
            sequence.play(step)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(scaled(1)))
@pytest.mark.parametrize("start", [CURRENT, LAST])
def test_random_steps(start, seed, releases, tmp_path):
    play_random_steps(Setup(start), seed, releases, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1000, 1000 + scaled(1)))
def test_random_steps_without_root(seed, releases, tmp_path):
    if reason := why_not_rootless():
        pytest.skip(reason)
    play_random_steps(Setup(LAST, is_rootless=True), seed, releases, tmp_path)


@pytest.mark.long
def test_the_checks_find_the_second_copy_that_0_4_0_starts(releases, tmp_path):
    with new_sequence(Setup("0.4.0", subject="0.4.0"), releases, tmp_path) as sequence:
        sequence.play("docker-up")
        with pytest.raises(AssertionError, match="two copies run at once"):
            sequence.play("sextant-up")
