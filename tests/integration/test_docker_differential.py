"""Sextant's engine and Docker's answer a seeded round of request sequences, and of Compose files, alike."""

import pytest

from tests.support.clusters import needs_node
from tests.support.docker.compose.comparison import compare
from tests.support.docker.differential.runner import Runner
from tests.support.docker.differential.sloppy import SloppyGenerator

pytestmark = [*needs_node, pytest.mark.ci, pytest.mark.timeout(400)]

SEEDS = range(1, 5)


def test_sequences_differ_only_in_accepted_ways(real_docker, docker):
    runner = Runner(real_docker, docker)
    runner.check_all(SEEDS)
    assert not runner.findings, runner.report()
    assert runner.statuses[200] + runner.statuses[201] + runner.statuses[204] > 100


def test_sloppy_requests_differ_only_in_accepted_ways(real_docker, docker):
    runner = Runner(real_docker, docker, generator=SloppyGenerator)
    runner.check_all(SEEDS)
    assert not runner.findings, runner.report()
    assert runner.statuses[200] + runner.statuses[201] + runner.statuses[204] > 50


@pytest.mark.parametrize("seed", [1, 2])
def test_generated_compose_files_differ_only_in_accepted_ways(real_docker, docker, tmp_path, seed):
    assert compare(real_docker, docker, tmp_path, seed, builds=False) == []
