#!/usr/bin/env python3
"""Print the public interface, one fact a line: names, arguments with their positions, commands and flags.

Usage: scripts/check/public_interface.py [MODULE...]
Without modules, it prints those that docs/reference/public-interface.md lists.
A compatible change only adds lines, or takes the word "required" from one.
"""

import inspect
import re
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import click

from sextant.cli.main import cli

PAGE = Path(__file__).resolve().parents[2] / "docs" / "reference" / "public-interface.md"


def module_facts(name: str) -> Iterator[str]:
    module = import_module(name)
    for member in vars(module).get("__all__") or vars(module):
        value = getattr(module, member)
        is_own = "__all__" in vars(module) or getattr(value, "__module__", None) == module.__name__
        if not member.startswith("_") and (
            is_own
            or re.search(
                rf"^(from .* as |from sextant.foundation.jsonio import .*)?{member}\b",
                inspect.getsource(module),
                re.MULTILINE,
            )
        ):
            yield from _facts(f"{name}.{member}", value)


def _facts(path: str, value: Any) -> Iterator[str]:
    yield path
    if inspect.isfunction(value) or inspect.ismethod(value):
        yield from _arguments(path, value)
    elif inspect.isclass(value) and value.__module__.startswith("sextant."):
        ours = [base for base in value.__mro__ if base.__module__.startswith("sextant.")]
        members = {member for base in ours for member in vars(base)}
        for member in sorted(members):
            if member in {"__init__", "__new__"} or not member.startswith("_"):
                yield from _facts(f"{path}.{member}", getattr(value, member, None))


def _arguments(path: str, function: Any) -> Iterator[str]:
    if not function.__module__.startswith(("sextant.", "namedtuple_")):
        return
    for position, argument in enumerate(inspect.signature(function).parameters.values()):
        if argument.name in {"self", "_cls"} or argument.kind in {argument.VAR_POSITIONAL, argument.VAR_KEYWORD}:
            continue
        place = "keyword" if argument.kind is argument.KEYWORD_ONLY else position
        yield f"{path} {argument.name} {place}{' required' if argument.default is argument.empty else ''}"


def command_facts(command: click.Command, context: click.Context) -> Iterator[str]:
    yield context.command_path
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            yield from (f"{context.command_path} {flag}" for flag in (*option.opts, *option.secondary_opts))
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            if inner := command.get_command(context, name):
                yield from command_facts(inner, click.Context(inner, info_name=name, parent=context))


def main() -> None:
    modules = sys.argv[1:] or re.findall(r"`(sextant\.[\w.]+)`", "".join(re.findall(r"\n\|[^|]*", PAGE.read_text())))
    facts = {fact for module in modules for fact in module_facts(module)}
    facts.update(command_facts(cli, click.Context(cli, info_name="sextant")))
    print("\n".join(sorted(facts)))


if __name__ == "__main__":
    main()
