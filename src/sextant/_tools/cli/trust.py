"""The flags with which ``dev`` and ``pipeline init`` are told how far to trust a project."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from sextant._tools.project.trust.approval import Trust

_OPTIONS = (
    click.option(
        "--allow-path",
        "allowed_paths",
        multiple=True,
        type=click.Path(path_type=Path, resolve_path=True),
        help="Let the project and its build code read this file or folder outside the project, "
        "and a Compose mount write to it; repeatable.",
    ),
    click.option("-y", "--yes", "approves_all", is_flag=True, help="Answer yes: apply objects that need approval."),
    click.option(
        "--strict",
        "is_strict",
        is_flag=True,
        help="Refuse build code that cannot be sandboxed, and write the project's folder only with an approval.",
    ),
)


def trust_options[Command: Callable[..., Any]](command: Command) -> Command:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def take_trust(flags: dict[str, Any]) -> Trust:
    from sextant._tools.project.trust import asking

    return asking.take_trust(flags)
