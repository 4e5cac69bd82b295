"""At a real terminal with an interactive bash, a typed command asks, and a script's command does not."""

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, save_settings

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="snapshots need Linux")

DELETE = "sextant snapshot delete seeded"
FILES = {
    "script.sh": f"{DELETE}\n",
    "sudo.sh": "./sudo child.py\n",
    "sudo-pty.sh": f"./sudo with_pty.py {DELETE}\n",
    "Makefile": f"all:\n\t{DELETE}\n",
    "child.py": f"import subprocess; subprocess.run({DELETE.split()}, check=True)",
    "inside.py": f"from sextant.cli.main import main; main({DELETE.split()[1:]})",
    # As sudo does with use_pty: a monitor leads the session of a new terminal, and the command its foreground group.
    "with_pty.py": """
import os, pty, signal, sys
if sys.argv[1] != "monitor":
    sys.exit(os.waitstatus_to_exitcode(pty.spawn(["./sudo", sys.argv[0], "monitor", *sys.argv[1:]])))
if os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
signal.signal(signal.SIGTTOU, signal.SIG_IGN)
os.setpgid(0, 0)
os.tcsetpgrp(0, os.getpid())
os.execvp(sys.argv[2], sys.argv[2:])
""",
    "without_proc/sitecustomize.py": "from sextant.cli._conventions import typed; typed._PROC /= 'absent'",
}


@pytest.fixture
def is_asked(tmp_path):
    """Type a line that deletes a snapshot, and answer a question with no. Return whether there was one."""
    layout = Layout(tmp_path / "data").create()
    save_settings(layout, ClusterSettings(node=False))
    snapshot = layout.snapshots / "seeded"
    snapshot.mkdir(parents=True)
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    for launcher in ("sudo", "uv"):  # a process is named after the link that started it
        (tmp_path / launcher).symlink_to(sys.executable)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    variables = os.environ | {"PATH": path, "SEXTANT_DATA_DIR": str(layout.root), "HISTFILE": ""}

    def type_line(line):
        ours, theirs = os.openpty()
        shell = ["setsid", "--ctty", "bash", "--norc", "-i"]
        with (
            subprocess.Popen(shell, stdin=theirs, stdout=theirs, stderr=theirs, cwd=tmp_path, env=variables),
            os.fdopen(ours, "r+b", 0) as terminal,
        ):
            os.close(theirs)
            terminal.write(f"{line}; exit\n".encode())
            screen, questions = b"", 0
            with contextlib.suppress(OSError):  # EIO is the end
                while piece := terminal.read(4096):
                    screen += piece
                    if screen.count(b"[y/N]") > questions:
                        questions += 1
                        terminal.write(b"n\n")
        assert snapshot.exists() == bool(questions), screen.decode()
        return bool(questions)

    return type_line


@pytest.mark.parametrize(
    "line",
    [
        DELETE,
        f"python -m {DELETE} | cat",
        "./sudo child.py",
        f"./sudo with_pty.py {DELETE}",
        "./uv child.py",
        f"PYTHONPATH=without_proc {DELETE}",
    ],
)
def test_a_typed_command_asks(is_asked, line):
    assert is_asked(line)


@pytest.mark.parametrize(
    "line",
    [
        "bash script.sh",
        "bash sudo.sh",
        "bash sudo-pty.sh",
        "./sudo with_pty.py bash script.sh",
        "python child.py",
        "python inside.py",
        f"python -c 'import pty, sys; pty.spawn(sys.argv[1:])' {DELETE}",
        "PYTHONPATH=without_proc bash script.sh",
        "PYTHONPATH=without_proc SUDO_COMMAND=sextant bash sudo-pty.sh",
        pytest.param("make", marks=pytest.mark.skipif(not shutil.which("make"), reason="needs make")),
    ],
)
def test_the_command_of_a_program_does_not_ask(is_asked, line):
    assert not is_asked(line)
