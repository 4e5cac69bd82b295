"""Sextant and kube-apiserver answer a seeded round of request sequences alike."""

import re
import subprocess

import pytest

from sextant._tools.testkit.kube_apiserver import SEXTANT
from tests.support.peers import needs_peer, peer
from tests.support.sequences.generator import round_of
from tests.support.sequences.kinds import all_kinds
from tests.support.sequences.runner import Runner, for_each, transcribe
from tests.support.sequences.servers import original, program

RESOURCES = ("widgets", "configmaps", "deployments", "jobs")


@pytest.fixture
def version():
    return re.search(r"v(1\.\d+)", subprocess.check_output([peer("kube-apiserver"), "--version"], text=True))[1]


@needs_peer("kube-apiserver")
@pytest.mark.timeout(400)
@pytest.mark.ci
async def test_sequences_differ_only_in_accepted_ways(tmp_path, version):
    async def play(sequence):
        await runner.check(await transcribe(theirs, sequence))

    command = [*SEXTANT.kube_apiserver, f"--emulated-version={version}"]
    kinds = [kind for kind in all_kinds() if kind.plural in RESOURCES]
    async with (
        program(command, tmp_path / "ours") as ours,
        original(peer("kube-apiserver"), tmp_path / "theirs") as theirs,
    ):
        runner = Runner(ours)
        await for_each(round_of(kinds, seed=1, requests=150), play)
    assert not runner.findings, "\n\n".join(map(str, runner.findings.values()))
    assert runner.codes[200] + runner.codes[201] > 60
