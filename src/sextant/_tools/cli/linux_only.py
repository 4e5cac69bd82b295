"""Which commands need Linux, and what they say elsewhere."""

import sys

import click

PORTABLE_VERBS = frozenset(
    {
        "api-resources", "apply", "changes", "completion", "console", "crds", "delete", "describe", "doctor", "exec",
        "explain", "flows", "get", "help", "init", "logs", "plan", "port-forward", "test", "version", "wait", "whatif",
        "why",
    }
)  # fmt: skip
_CONTAINER_VERBS = ("compose", "dev", "docker-host")
"""Refused on macOS too. The rest is not supported there, but not refused either, since much of it needs only Unix."""


def is_linux() -> bool:
    return sys.platform == "linux"


def is_windows() -> bool:
    return sys.platform == "win32"


def way_to_linux() -> str:
    return "WSL 2 ('wsl --install -d Debian')" if is_windows() else "Lima ('brew install lima', then 'limactl start')"


def require_linux(what: str) -> None:
    if not is_linux():
        raise click.ClickException(f"{what} needs Linux: run it in {way_to_linux()}")


def check_verb(verb: str) -> None:
    """Refuse a command that cannot work here. Its module may not even be importable."""
    if verb not in PORTABLE_VERBS and (is_windows() or verb in _CONTAINER_VERBS):
        require_linux(f"'sextant {verb}'")
