"""The values of the flags ``--local`` and ``--local-exec``."""

import os
import re
import shlex
import shutil
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.config import ConfigError

SHELL = re.compile(r"(ba|da|a|k|z)?sh")
INTERPRETER = re.compile(rf"{SHELL.pattern}|(python|pypy|perl|ruby|php)[\d.]*|node|java|dotnet|env|busybox")


@dataclass(frozen=True, slots=True)
class LocalProgram:
    """The program that stands in for the images that match the shell pattern ``image``."""

    image: str
    argv: tuple[str, ...]
    commands: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """What stands in for the other executables of its probes and hooks, by their file names."""


def parse_program(text: str) -> LocalProgram:
    """Parse IMAGE=PROGRAM. PROGRAM is split into words as by a shell, and looked up on this process's PATH.

    Raises:
        ConfigError: it is malformed, cannot be executed, or would run whatever its arguments say.

    """
    return LocalProgram(*_parse(text, "IMAGE=PROGRAM, as in example.com/operator=bin/manager"))


def parse_command(text: str) -> tuple[str, tuple[str, ...]]:
    """Parse COMMAND=PROGRAM, like ``parse_program``, into an entry of ``LocalProgram.commands``."""
    command, argv = _parse(text, "COMMAND=PROGRAM, as in grpc_health_probe=bin/probe")
    return Path(command).name, argv


def _parse(text: str, form: str) -> tuple[str, tuple[str, ...]]:
    name, _, command = text.partition("=")
    try:
        words = [command] if shutil.which(command) else shlex.split(command)
    except ValueError as error:
        raise ConfigError(f"{text!r}: {error}") from error
    if not name or not words:
        raise ConfigError(f"{text!r} is not {form}")
    executable = shutil.which(os.path.expanduser(words[0]))  # noqa: PTH111 - Path would drop a leading "./"
    if executable is None:
        raise ConfigError(f"{words[0]!r} is not an executable file or a command on the PATH")
    if all(INTERPRETER.fullmatch(Path(word).name) or re.match(r"-|\w+=\S*$", word) for word in words):
        raise ConfigError(f"{command!r} would run whatever a pod's arguments say: name the script or module too")
    return name, (str(Path(executable).absolute()), *words[1:])
