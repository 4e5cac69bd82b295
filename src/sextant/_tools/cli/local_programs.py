"""``sextant test --local``: its flags, and its part of the report."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.linux_only import is_windows, require_linux

if TYPE_CHECKING:
    from sextant._tools.simulation.local.pods import LocalPods
    from sextant._tools.testkit.options import SessionOptions

local_option = click.option(
    "--local",
    multiple=True,
    metavar="IMAGE=PROGRAM",
    help="Run this program for each container with this image, with its identity, volumes and Service; repeatable.",
)
local_exec_option = click.option(
    "--local-exec",
    multiple=True,
    metavar="COMMAND=PROGRAM",
    help="Run this program when a probe or hook of a --local container names this command; repeatable.",
)


def with_programs(read_options: Callable[[], SessionOptions], flags: Mapping[str, Any]) -> SessionOptions:
    """Return the session's options with the programs of ``--local``."""
    if is_windows():
        require_linux("--local")
    from sextant._shared.foundation.config import ConfigError
    from sextant._tools.simulation.local.programs import parse_program

    if not flags["local"]:
        raise click.UsageError("--local-exec needs --local")
    if flags["envtest"] or flags["api_only"]:
        raise click.UsageError("--local does not work with --envtest or --api-only")
    commands = _commands(flags["local_exec"])
    try:
        programs = [replace(parse_program(text), commands=commands) for text in flags["local"]]
    except ConfigError as error:
        raise click.BadParameter(str(error), param_hint="'--local'") from error
    if len({program.image for program in programs}) < len(programs):
        raise click.BadParameter("an image is named twice", param_hint="'--local'")
    options = read_options()
    if not options.nodes:
        raise click.UsageError("--local needs a node: add --nodes 1")
    return replace(options, local=programs)


def _commands(texts: Sequence[str]) -> dict[str, tuple[str, ...]]:
    from sextant._shared.foundation.config import ConfigError
    from sextant._tools.simulation.local.programs import parse_command

    try:
        commands = dict(map(parse_command, texts))
    except ConfigError as error:
        raise click.BadParameter(str(error), param_hint="'--local-exec'") from error
    if len(commands) < len(texts):
        raise click.BadParameter("a command is named twice", param_hint="'--local-exec'")
    return commands


def conclude(local: LocalPods, code: int, report: Path | None, *, has_failed: bool) -> int:
    """Report on the programs and return the exit code. A command cannot pass if one of them never ran."""
    from sextant._shared.foundation.secrets import mask_secrets
    from sextant._tools.cli.output import show

    unused = local.unused() if has_failed or not code else []
    remarks = [*(f"warning: {text}" for text in local.warnings()), *(f"error: {text}" for text in unused)]
    output = [mask_secrets(line) for paragraph in local.last_output() for line in ("", *paragraph.split("\n"))]
    if report:
        (report / "local.txt").write_text("".join(f"{line}\n" for line in (*remarks, *output)), "utf-8")
    for line in [*output, "", *remarks] if has_failed else remarks:
        show(line, err=True)
    return code or (exit_codes.FAILURE if unused else exit_codes.OK)
