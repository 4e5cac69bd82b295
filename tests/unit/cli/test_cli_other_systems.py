"""What the commands do differently on macOS and Windows."""

import os
import queue
import tempfile
import webbrowser
from types import SimpleNamespace

import pytest

from sextant._shared.foundation.platform.files import is_private
from sextant._shared.kube.client.stdio.channels import read_input
from sextant._tools.cli import linux_only
from sextant._tools.cli.commands import console, doctor
from sextant._tools.cli.main import COMMANDS, cli
from tests.support.cli_runner import CliRunner


@pytest.fixture(params=[("darwin", "Lima"), ("win32", "WSL 2")], ids=["macos", "windows"])
def way(request, monkeypatch):
    platform, way = request.param
    for module in (linux_only, console):
        monkeypatch.setattr(module, "sys", SimpleNamespace(platform=platform))
    return way


@pytest.mark.parametrize("command", ["compose ps", "dev --help", "run node --help", "test --containers --nodes=0 true"])
def test_what_needs_linux_says_how_to_get_it(way, command):
    result = CliRunner().invoke(cli, command.split())
    (line,) = result.output.splitlines()
    assert (result.exit_code, f"needs Linux: run it in {way}" in line) == (1, True)


if os.name != "nt":  # which cannot import them

    @pytest.mark.parametrize("command", ["up", "down", "status", "run console"])
    def test_only_windows_refuses_what_needs_no_containers(way, command):
        assert CliRunner().invoke(cli, [*command.split(), "--help"]).exit_code == (0 if way == "Lima" else 1)


def test_the_portable_commands_load(way):
    assert COMMANDS.keys() >= linux_only.PORTABLE_VERBS
    for verb in linux_only.PORTABLE_VERBS:
        assert CliRunner().invoke(cli, [verb, "--help"]).exit_code == 0


def test_the_doctor_asks_for_nothing_of_linux(way, tmp_path):
    result = CliRunner().invoke(doctor.doctor, ["--data-dir", str(tmp_path)])
    assert (result.exit_code, way in result.output, "runc" in result.output) == (0, True, False)


def test_the_console_opens_a_private_page_without_a_display(way, monkeypatch, tmp_path):
    for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER", "SSH_CONNECTION"):
        monkeypatch.delenv(name, raising=False)
    opened = queue.Queue()
    monkeypatch.setattr(webbrowser, "open", opened.put)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("HOME", str(tmp_path))
    console._show("http://127.0.0.1:1/#sign-in=code", print_url=False)
    (page,) = tmp_path.glob("*.html")
    assert opened.get() == page.as_uri()
    assert is_private(page)


async def test_input_is_read_unchanged_to_its_end(way, tmp_path):
    content = b"\r\n\x1a\xff" * 20_000
    (tmp_path / "input").write_bytes(content)
    descriptor = os.open(tmp_path / "input", os.O_RDONLY)
    assert b"".join([piece async for piece in read_input(descriptor)]) == content
    os.close(descriptor)
