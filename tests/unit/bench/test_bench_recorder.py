"""The recorder keeps a run with its conditions, and refuses figures that are unfit to publish."""

import os
import subprocess
import sys
from dataclasses import replace

import pytest

from bench import CHECKOUT, NotRecordedError, Peer, Result, Scenario
from bench._conditions import Host, Load, measured_commit
from bench._peers import UNREPORTED, library, program
from bench._recorder import Recorder, run_all
from bench._results import read_runs, write_runs
from tests.support.peers import needs_peer, peer

TICKS = os.sysconf("SC_CLK_TCK")
RESULT = Result("put", 30.0, "puts/s", "in turns", 15.0, label="Puts")
PUT = Scenario("put", "", lambda: [RESULT], (Peer("etcd", lambda: "3.4.23"),))


class Proc:
    """The files of a machine with two cores. Each sleep takes its load from ``loads``; the last one stays."""

    def __init__(self, path):
        self.path, self.loads = path, [0.0]
        self.elapsed = self.busy = self.stolen = 0.0
        path.mkdir()
        (path / "cpuinfo").write_text("processor\t: 0\nmodel name\t: Example 9000\n")
        (path / "meminfo").write_text("MemTotal:        8300000 kB\nMemFree: 1 kB\n")
        self.spend(0, 0)

    def sleep(self, seconds):
        self.spend(seconds, self.loads.pop(0) if len(self.loads) > 1 else self.loads[0])

    def spend(self, seconds, cores):
        self.elapsed += seconds
        self.busy += seconds * cores
        rest = 2 * self.elapsed - self.busy - self.stolen
        times = (self.busy / 2, self.busy / 2, 0, rest / 2, rest / 2, 0, 0, self.stolen)
        (self.path / "stat").write_text(f"cpu  {' '.join(str(round(one * TICKS)) for one in times)} 0 0\ncpu0\ncpu1\n")

    def process(self, pid, seconds, *, flags=0, started=1):
        (self.path / str(pid)).mkdir(exist_ok=True)
        fields = f"S 1 1 1 0 -1 {flags} 0 0 0 0 {round(seconds * TICKS)} 0 0 0 20 0 1 0 {started} 0"
        name = "a (name) \xc3"  # the kernel cuts names after 15 bytes, also within a character
        (self.path / str(pid) / "stat").write_text(f"{pid} ({name}) {fields}\n", "latin-1")


@pytest.fixture
def proc(tmp_path):
    return Proc(tmp_path / "proc")


@pytest.fixture
def recorder(tmp_path, proc):
    write_runs(tmp_path / "results.json", {})
    return Recorder(tmp_path / "results.json", "abc", "compiled", Host(proc.path, proc.sleep))


def record(recorder, **scenarios):
    return run_all(scenarios, lambda _: None, recorder)


def never():
    pytest.fail("it was measured")


def test_the_newest_run_of_each_scenario_is_kept_with_its_conditions(recorder):
    assert record(recorder, put=PUT, other=PUT) == {}
    newer = replace(RESULT, ours=40.0)
    assert record(replace(recorder, commit="def"), put=replace(PUT, run=lambda: [newer])) == {}
    runs = read_runs(recorder.file)
    assert {name: (run.commit, run.results) for name, run in runs.items()} == {
        "put": ("def", [newer]),
        "other": ("abc", [RESULT]),
    }
    run = runs["put"]
    assert (run.code, run.peers) == ("compiled", {"etcd": "3.4.23"})
    assert (run.machine.processor, run.machine.memory_gib) == ("Example 9000", 8)


def test_a_failed_row_is_recorded_and_a_run_of_some_rows_replaces_only_those(recorder):
    failed = replace(RESULT, scenario="get", failure="unequal output")
    some = replace(PUT, run_rows=lambda names: [replace(RESULT, scenario=name) for name in names], patterns=("get",))
    assert "need a whole run" in record(recorder, put=some)["put"]
    assert record(recorder, put=replace(PUT, run=lambda: [failed, RESULT])) == {"put": "1 of 2 rows failed: get"}
    assert read_runs(recorder.file)["put"].results == [failed, RESULT]
    assert "need a whole run" in record(recorder, put=replace(some, peers=(Peer("etcd", lambda: "3.6.0"),)))["put"]
    assert record(replace(recorder, commit="def"), put=some) == {}
    run = read_runs(recorder.file)["put"]
    renewed, kept = run.results
    assert (run.commit, renewed.failure, kept) == ("abc", "", RESULT)
    assert "commit def" in renewed.how


def test_a_busy_machine_is_refused_before_the_measuring(recorder, proc):
    proc.loads = [0.5]
    assert "busy: other work takes 0.50 cores after 60 s" in record(recorder, put=replace(PUT, run=never))["put"]
    assert read_runs(recorder.file) == {}


def test_a_scenario_that_measures_no_time_is_recorded_on_a_busy_machine_with_its_load(recorder, proc):
    def run():
        proc.spend(100, 2)
        proc.process(os.getpid() + 1, 90)
        yield RESULT

    proc.loads = [1.5]
    proc.process(os.getpid() + 1, 0)
    assert record(recorder, soak=replace(PUT, run=run, is_timed=False)) == {}
    assert read_runs(recorder.file)["soak"].load == Load(before=1.5, during=0.9, stolen=0)


def test_a_machine_that_settles_is_waited_for(recorder, proc):
    proc.loads = [2.0, 0.3, 0.04]
    assert record(recorder, put=PUT) == {}
    assert (proc.elapsed, read_runs(recorder.file)["put"].load.before) == (6, 0.04)


@pytest.mark.parametrize("seconds", [5, 50])
def test_only_processes_from_before_a_run_count_as_other_work(recorder, proc, seconds):
    other, thread, reused, daemon, own = (*range(os.getpid() + 1, os.getpid() + 5), os.getpid())

    def run():
        proc.stolen = 2
        proc.spend(100, 1.8)
        proc.process(other, 7 + seconds)
        proc.process(thread, 40, flags=0x200040)
        proc.process(reused, 40, started=2)
        proc.process(daemon, 40)
        proc.process(own, 40)
        yield RESULT

    for pid in (other, reused, own):
        proc.process(pid, 7)
    proc.process(thread, 7, flags=0x200040)
    failures = record(recorder, put=replace(PUT, run=run))
    if seconds == 5:
        assert read_runs(recorder.file)["put"].load == Load(before=0, during=0.05, stolen=0.02)
    else:
        assert failures == {"put": f"the machine was busy: other processes took 0.50 cores, {other} the most"}
        assert read_runs(recorder.file) == {}


def test_failures_are_listed_and_neither_stop_the_others_nor_replace_a_run(recorder):
    def breaks():
        yield RESULT
        raise RuntimeError("the outputs differ")

    second = Peer("other", lambda: "1.0.0")
    failing = {
        "breaks": replace(PUT, run=breaks),
        "no input": replace(PUT, run=lambda: sys.exit("error: no charts")),
        "no peer": replace(PUT, run=never, peers=(Peer("etcd", lambda: None),)),
        "no second peer": replace(PUT, run=never, second_peer=replace(second, version=lambda: None)),
        "alone": replace(PUT, run=lambda: [replace(RESULT, peer=None)]),
        "empty": replace(PUT, run=list),
    }
    assert record(recorder, **dict.fromkeys(failing, replace(PUT, second_peer=second))) == {}
    before = read_runs(recorder.file)
    assert record(replace(recorder, commit="def"), **failing, last=PUT) == {
        "breaks": "RuntimeError('the outputs differ')",
        "no input": "no charts",
        "no peer": "not installed: etcd",
        "no second peer": "not installed: other, which the recorded run has",
        "alone": "there is no result of the peer",
        "empty": "there is no result",
    }
    after = read_runs(recorder.file)
    assert after.pop("last").commit == "def"
    assert after == before


def test_without_a_recorder_a_scenario_runs_without_its_peer():
    shown = []
    assert run_all({"put": replace(PUT, peers=(Peer("etcd", lambda: None),))}, shown.append, None) == {}
    assert shown == [RESULT]


def test_a_file_of_another_format_is_refused(tmp_path):
    (tmp_path / "results.json").write_text('{"format": 2}')
    with pytest.raises(ValueError, match="has format 2, and only 1 is supported"):
        read_runs(tmp_path / "results.json")


@pytest.fixture
def checkout(tmp_path):
    for name in ("src/a.py", "bench/results.json", "bench/etcd/README.md", "README.md"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for words in (["init"], ["add", "."], [*author, "commit", "-m", "first"]):
        subprocess.run([peer("git"), *words], cwd=tmp_path, check=True, capture_output=True)
    return tmp_path


def test_results_pages_and_the_choice_of_peers_may_differ_from_the_commit(checkout):
    for name in ("bench/results.json", "bench/etcd/README.md", "bench/etcd/plot.svg", "README.md"):
        (checkout / name).write_text("changed")
    head = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=checkout, text=True).strip()
    environment = {"SEXTANT_ETCD": "etcd", "SEXTANT_BENCH_GRPC_GO": "server", "SEXTANT_BENCH_SEED": "7"}
    assert measured_commit(checkout, "compiled", environment) == head


def test_all_reasons_against_recording_are_given_at_once(checkout):
    (checkout / "tests/support").mkdir(parents=True)
    for name in ("src/a.py", "bench/new.py", "pyproject.toml", "tests/support/peers.py"):
        (checkout / name).write_text("changed")
    variables = dict.fromkeys(("SEXTANT_SCALE", "SEXTANT_BENCH_PODS", "SEXTANT_SETTLING_SECONDS"), "1")
    with pytest.raises(NotRecordedError) as raised:
        measured_commit(checkout, "pure Python", variables)
    changes = "uncommitted changes: src/a.py, bench/new.py, pyproject.toml, tests/support/"
    expected = [*variables, "the code is pure Python", changes]
    assert [words for words in expected if words not in str(raised.value)] == []


@pytest.mark.slow
@needs_peer("git")
def test_the_command_refuses_before_it_measures():
    command, variables = (
        [sys.executable, "-m", "bench", "--record", "store.boot"],
        os.environ | {"SEXTANT_SCALE": "0.1"},
    )
    done = subprocess.run(command, cwd=CHECKOUT, env=variables, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith("error: cannot record: ")


@pytest.mark.slow
@needs_peer("make")
def test_a_build_without_optimization_is_not_the_one_that_is_measured():
    def stamp(*words):
        command = ["make", "--dry-run", "--always-make", *words]
        recipe = subprocess.check_output(command, cwd=CHECKOUT, env={}, text=True)
        return next(line for line in recipe.splitlines() if line.startswith("touch build/native/"))

    assert stamp("native") == stamp("bench", "NAME=store") != stamp("native", "SEXTANT_NATIVE_OPTIMIZATION=0")


def executable(path, text):
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


@pytest.mark.parametrize(
    ("text", "version"),
    [
        ("echo 'etcd Version: 3.4.23'; echo 'Go Version: go1.19.8'", "3.4.23"),
        ("echo Kubernetes v1.34.3 >&2", "1.34.3"),
        ("echo 'version  (go version: go1.26.1)'", UNREPORTED),
        ("exit\nmod\tgithub.com/prometheus/prometheus\tv0.305.1\th1:x", "3.5.1"),
    ],
)
def test_a_program_is_asked_for_its_version(tmp_path, text, version):
    assert program("peer", executable(tmp_path / "peer", text)).version() == version


def test_a_peer_that_is_not_installed_has_no_version(tmp_path):
    peers = (program("peer", None), program("peer", str(tmp_path / "absent")), library("not-installed"))
    assert [peer.version() for peer in peers] == [None] * 3
    assert library("pytest").version() == pytest.__version__


def test_a_go_program_without_optimization_is_no_peer(tmp_path):
    path = executable(tmp_path / "peer", 'exit\nbuild\t-gcflags="all=-dwarf=false -N -l"')
    with pytest.raises(NotRecordedError, match="built without optimization"):
        program("peer", path).version()


def test_an_unrecorded_run_warns_of_a_peer_without_optimization(tmp_path, capsys):
    path, shown = executable(tmp_path / "peer", 'exit\nbuild\t-gcflags="all=-N -l"'), []
    assert run_all({"put": replace(PUT, peers=(program("peer", path),))}, shown.append, None) == {}
    assert shown == [RESULT]
    assert f"the ratios of put are not valid: {path} was built without optimization" in capsys.readouterr().err
