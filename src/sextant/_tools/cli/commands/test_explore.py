"""``sextant test --explore``: its flags, and the run that they describe."""

import os
import signal
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.errors import SextantError
from sextant._tools.cli.durations import AGE

if TYPE_CHECKING:
    from sextant._tools.explore.explorer import ExploreOptions
    from sextant._tools.explore.results import Exploration
    from sextant._tools.explore.run import RunSpec
    from sextant._tools.testkit.options import SessionOptions


_FLAGS: dict[str, dict[str, Any]] = {
    "controller": {"metavar": "COMMAND", "help": "The shell command that runs the controller to explore."},
    "setup": {"metavar": "COMMAND", "help": "A shell command that prepares each run, such as 'helm install'."},
    "budget": {"type": AGE, "default": "10m", "help": "Stop exploring after this time."},
    "patience": {"type": AGE, "default": "70s", "help": "How long the controller may take to recover from a fault."},
    "jobs": {
        "type": click.IntRange(1, 64),
        "help": "Parallel runs, not counting those that mostly wait. The default is two per CPU, at most 8.",
    },
    "ignore": {"multiple": True, "metavar": "KIND[:FIELD]", "help": "Do not compare this between runs; repeatable."},
    "replay": {"multiple": True, "metavar": "FAULT", "help": "Inject only this fault of a report; repeatable."},
    "junit": {"type": click.Path(dir_okay=False, writable=True, path_type=Path), "help": "Write JUnit XML here."},
}


def explore_options[F: Callable[..., Any]](command: F) -> F:
    for name, settings in reversed(_FLAGS.items()):
        command = click.option(f"--{name}", show_default=True, **settings)(command)
    text = "Repeat the command with one fault each, to find bugs in a controller. The exit code is its verdict."
    return click.option("--explore", is_flag=True, help=text)(command)


def check_flags(ctx: click.Context) -> None:
    """Refuse flags that would have no effect."""
    is_exploring = ctx.params["explore"]
    for name in ("envtest", "report") if is_exploring else _FLAGS:
        if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"--{name} {'does not work with' if is_exploring else 'needs'} --explore")
    if is_exploring and not (ctx.params["controller"] or ctx.params["local"]):
        raise click.UsageError("--explore needs --controller 'COMMAND' or --local IMAGE=PROGRAM")


def run(ctx: click.Context, read_options: Callable[[], SessionOptions]) -> int:
    """Explore, print the report, and return the exit code. Invalid input gives 2, since 1 means findings."""
    import asyncio

    from sextant._shared.foundation.platform.launchers import shell_command
    from sextant._tools.explore.explorer import ExploreOptions
    from sextant._tools.explore.faults import parse_fault
    from sextant._tools.explore.report import junit_error, junit_report, text_report
    from sextant._tools.explore.run import RunSpec

    flags = ctx.params
    try:
        controller, setup = (shell_command(text) if text else [] for text in (flags["controller"], flags["setup"]))
        base = RunSpec(session=read_options(), controller=controller, setup=setup, scenario=ctx.args)
        options = ExploreOptions(
            budget=flags["budget"],
            patience=flags["patience"],
            jobs=flags["jobs"] or min(8, 2 * (os.cpu_count() or 1)),
            ignored=flags["ignore"],
            replay=[parse_fault(text) for text in flags["replay"]],
        )
        if flags["junit"]:
            flags["junit"].parent.mkdir(parents=True, exist_ok=True)
        try:
            exploration = asyncio.run(_explore(base, options))
        except SextantError as error:
            if flags["junit"]:
                flags["junit"].write_bytes(junit_error(str(error)))
            raise
        if exploration.results:
            _print(text_report(exploration, _command_line(ctx)), err=False)
        if flags["junit"]:
            flags["junit"].write_bytes(junit_report(exploration, _command_line(ctx)))
    except (SextantError, OSError) as error:
        _print(f"error: {error}")
        return exit_codes.USAGE
    return exploration.exit_code


async def _explore(base: RunSpec, options: ExploreOptions) -> Exploration:

    from sextant._shared.foundation.platform import signals
    from sextant._tools.explore.explorer import Explorer
    from sextant._tools.explore.workers import worker_pool

    async with worker_pool() as pool:
        explorer = Explorer(base, options, pool.execute, _print)
        with ExitStack() as handlers:
            for number in (signal.SIGINT, signal.SIGTERM):
                signals.add_handler(number, explorer.stop, number)
                handlers.callback(signals.remove_handler, number)
            return await explorer.explore()


def _print(text: str, *, err: bool = True) -> None:
    from sextant._shared.foundation.terminal import escape_terminal

    click.echo("\n".join(map(escape_terminal, text.rstrip().split("\n"))), err=err)


def _command_line(ctx: click.Context) -> Sequence[str]:
    """Return this command without the flags that a replay does not need."""
    words = ["sextant", "test", "--explore"]
    for option in ctx.command.params:
        name = option.name or ""
        if name not in {"explore", "replay", "junit"} and ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            for value in ctx.params[name] if option.multiple else [ctx.params[name]]:
                words.append(option.opts[0])
                if value is not True:  # a switch has no value
                    words.append(f"{value:g}s" if option.type is AGE else str(value))
    return [*words, "--", *ctx.args]
