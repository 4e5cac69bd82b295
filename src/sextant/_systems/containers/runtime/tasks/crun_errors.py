"""Puts crun's errors into runc's words, from which Docker's clients take their exit codes, and ``why`` its causes."""

import re
from pathlib import Path
from typing import Final

import orjson

from sextant._shared.foundation.formats.go.quoting import quote

_ERRNO: Final = r": (?P<cause>[A-Z][^:`]*)"
_NOT_STARTED: Final = (
    r"executable file `.*` not found.*?",
    r"open executable",
    r"cannot (?:find|open) `.*`.*?",
    r"the path `.*` (?:exists but it )?is not .*?",
)
_NOT_MOUNTED: Final = re.compile(rf"mount `(?P<source>.*)` to `/?(?P<path>.*)`{_ERRNO}")
_NO_MOUNT_POINT: Final = re.compile(rf"(?:mkdir|open|create file|create directory|creating) `/?(?P<path>.*)`{_ERRNO}")


def in_words_of_runc(message: str, directory: Path) -> str:
    """Translate one of crun's messages, and return any other as it is. ``directory`` holds the process's spec."""
    program = _program(directory)
    not_started = "|".join([*_NOT_STARTED, f"open `{re.escape(program)}`"])
    if program and (found := re.fullmatch(rf"(?:{not_started})(?:{_ERRNO})?", message)):
        return f"unable to start container process: exec: {quote(program)}: {_cause(program, found['cause'])}"
    if found := _NOT_MOUNTED.fullmatch(message):
        place = quote(f"/{found['path']}")
        return f"error mounting {quote(found['source'])} to rootfs at {place}: {found['cause'].lower()}"
    if found := _NO_MOUNT_POINT.fullmatch(message):
        place = quote(f"/{found['path']}")
        return f"cannot create the mountpoint for {place}: open: {found['cause'].lower()}"
    return message


def _cause(program: str, errno_text: str | None) -> str:
    cause = (errno_text or "no such file or directory").lower()
    if cause in ("permission denied", "operation not permitted"):  # the second is said of a directory
        return "permission denied"
    return f"stat {program}: {cause}" if "/" in program else "executable file not found in $PATH"


def _program(directory: Path) -> str:
    """Return the program of an exec's ``process.json`` or a bundle's ``config.json``, or "" if there is neither."""
    if (file := directory / "process.json").exists():
        return str(orjson.loads(file.read_bytes())["args"][0])
    if (file := directory / "config.json").exists():
        return str(orjson.loads(file.read_bytes())["process"]["args"][0])
    return ""
