"""What other programs need in order to start: an executable file, a shell, a temporary folder."""

import os
import re
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

if sys.platform == "win32":
    _SCRIPT = """\
import runpy, sys
if {usage!a} and sys.argv[1:2] == ["--help"]:
    print({usage!a})
else:
    sys.argv[1:1] = {arguments!a}
    runpy.run_module({module!a}, run_name="__main__", alter_sys=True)
"""
    EXECUTABLE_SUFFIX = ".exe"
    _TEMPORARY_VARIABLES = ("TMPDIR", "TMP", "TEMP")

    def write_executable(path: Path, module: str, arguments: Sequence[str], usage: str) -> None:
        """Write ``path.exe`` as pip does. A batch file would interpret its arguments, and Python would outlive it."""
        from distlib.scripts import ScriptMaker  # noqa: PLC0415 - every run of pytest imports this module

        maker = ScriptMaker(None, str(path.parent))
        maker.variants = {""}
        maker.script_template = _SCRIPT.format(module=module, arguments=list(arguments), usage=usage).replace("%", "%%")
        maker.make(f"{path.name} = {module}:main")

    def shell_command(text: str) -> list[str]:
        """Return the command that runs ``text`` in cmd.exe, which cannot read the quoting of a list of arguments."""
        script = "import subprocess, sys; sys.exit(subprocess.call(sys.argv[1], shell=True))"
        return [sys.executable, "-I", "-S", "-c", script, text]

else:
    EXECUTABLE_SUFFIX = ""
    _TEMPORARY_VARIABLES = ("TMPDIR",)

    def write_executable(path: Path, module: str, arguments: Sequence[str], usage: str) -> None:
        """Write a script that runs a module with this interpreter, and answers ``--help`` with any ``usage``."""
        command = shlex.join([sys.executable, "-P", "-m", module, *arguments])
        shortcut = f'[ "$1" = --help ] && echo {shlex.quote(usage)} && exit\n' if usage else ""
        path.write_bytes(os.fsencode(f'#!/bin/sh\n{shortcut}exec {command} "$@"\n'))
        path.chmod(0o700)

    def shell_command(text: str) -> list[str]:
        """Return the command that runs ``text`` in the system's shell."""
        return ["/bin/sh", "-c", text]


def shell_line(words: Sequence[str]) -> str:
    """Quote a command for the user to paste into a POSIX shell or, on Windows, into PowerShell."""
    if sys.platform == "win32":
        line = " ".join(map(_powershell_word, words))
        return f"& {line}" if line.startswith("'") else line  # a quoted program runs only after &
    return shlex.join(words)


def _powershell_word(word: str) -> str:
    """Quote a word where needed. PowerShell splits ``-test.v`` in two, and takes typographic quotes for plain ones."""
    if re.fullmatch(r"[\w+=:./\\-]+", word) and not re.match(r"-[^-].*[.:]", word):
        return word
    escaped = re.sub("['\u2018-\u201b]", r"\g<0>\g<0>", word)
    return f"'{escaped}'"


def temporary_variables(directory: Path) -> dict[str, str]:
    """Return the variables that make programs keep their temporary files in ``directory``."""
    return dict.fromkeys(_TEMPORARY_VARIABLES, str(directory))
