"""Installing packages, with a stand-in for apt-get."""

import contextlib
import functools
import os

import click
import pytest

from sextant._cluster.supervision import apt, preflight
from tests.support.elf import program_with

STEPS = ["-q", "--download-only", "runc"]
"""The last words of the commands that update, download and install."""


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that installs while one step waits to be reported, and returns the steps and reports."""
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.defpath}")
    monkeypatch.setattr(apt, "PROGRESS_SECONDS", 0.02)
    log, reported, reports, interrupts = tmp_path / "log", tmp_path / "reported", [], []

    def echo(text, err):
        assert err
        reports.append(text)
        if text.endswith("s: Get:2 runc"):
            if interrupts:
                raise interrupts.pop()
            reported.touch()
        elif text.startswith("waiting for"):
            reported.touch()

    def run(slow, interrupt=False):
        interrupts.extend([KeyboardInterrupt] * interrupt)
        wait = f"printf 'Get:1 \\377\\nGet:2 runc\\n'; until [ -e {reported} ]; do sleep 0.01; done"
        (tmp_path / "apt-get").write_text(f'#!/bin/sh\ncase "$*" in *{slow}) {wait};; esac\necho "$*" >>{log}\n')
        (tmp_path / "apt-get").chmod(0o755)
        log.touch()
        with pytest.raises(KeyboardInterrupt) if interrupt else contextlib.nullcontext():
            apt.install(["runc"])
        return [line.split()[-1] for line in log.read_text().splitlines()], reports

    monkeypatch.setattr(click, "echo", echo)
    return run


@pytest.mark.parametrize("slow", STEPS)
def test_a_slow_step_shows_its_latest_line(install, slow):
    finished, reports = install(slow)
    assert finished == STEPS
    assert any(report.endswith("s: Get:2 runc") for report in reports)


def test_a_download_that_does_not_end_is_stopped_and_nothing_is_installed(install, monkeypatch):
    monkeypatch.setattr(apt, "DOWNLOAD_SECONDS", 0)
    finished, (report, outcome) = install("-q")
    assert finished == []
    assert report.startswith("apt-get update was stopped after 0 s without progress; check the network")
    assert outcome == "going on without these packages"


@pytest.mark.parametrize(("slow", "finished"), [("--download-only", STEPS[:1]), ("runc", STEPS)])
def test_an_interrupt_ends_a_download_but_waits_for_dpkg(install, slow, finished):
    assert install(slow, interrupt=True)[0] == finished


def test_an_unreachable_mirror_is_named_though_the_update_succeeds(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "apt-get").write_text('#!/bin/sh\n[ $1 = update ] || exit 100\necho "W: Failed to fetch" >&2')
    (tmp_path / "apt-get").chmod(0o755)
    apt.install(["runc"])
    assert "apt-get update: W: Failed to fetch\n" in (said := capsys.readouterr().err)
    assert "apt-get install failed: exit code 100\n" in said


@pytest.mark.slow
@pytest.mark.parametrize("is_writing", [True, False])
def test_a_step_is_stopped_only_for_a_lack_of_progress(tmp_path, monkeypatch, is_writing):
    """The stand-in prints nothing, and writes to a file when it is told to, between two looks."""
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.defpath}")
    monkeypatch.setattr(apt, "PROGRESS_SECONDS", 0.02)
    monkeypatch.setattr(apt, "DOWNLOAD_SECONDS", 0.05)
    os.mkfifo(tmp_path / "file")
    (tmp_path / "apt-get").write_text(f"#!/bin/sh\ndd if=/dev/zero of={tmp_path}/file bs=4k count=640\n")
    (tmp_path / "apt-get").chmod(0o755)
    reports = []
    with contextlib.ExitStack() as stack:
        opened = functools.cache(lambda: stack.enter_context((tmp_path / "file").open("rb")))

        def report(text):
            reports.append(text)
            if is_writing and not opened().read(256 << 10):
                monkeypatch.setattr(apt, "DOWNLOAD_SECONDS", 600)

        monkeypatch.setattr(apt, "report_progress", report)
        assert apt._run(["install"], runs_dpkg=True) == is_writing
    assert len(reports) >= 10 if is_writing else "dpkg --configure -a" in reports[-1]


@pytest.mark.parametrize("loader", [b"", b"/lib64/ld-linux-x86-64.so.2"])
def test_a_dynamic_busybox_is_reported_and_not_replaced(tmp_path, monkeypatch, capsys, loader):
    (busybox := tmp_path / "busybox").write_bytes(program_with(loader))
    monkeypatch.setattr(preflight, "find_program", lambda _name: str(busybox))
    monkeypatch.setattr(apt, "install", pytest.fail)
    preflight.install_programs()
    assert ("apt-get install busybox-static" in capsys.readouterr().err) == bool(loader)
