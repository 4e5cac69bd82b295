"""Makes click's parameters from the record of a command's options. ``compose.flags`` has the rules."""

import dataclasses
from pathlib import Path
from types import NoneType
from typing import Any, get_args, get_origin

import click

from sextant._shared.foundation.errors import SextantError
from sextant._tools.compose.flags import Argument, Flag, declaration_of
from sextant._tools.compose.settings import Settings


def parameters_of(record: type[Any]) -> list[click.Parameter]:
    parameters: list[click.Parameter] = []
    for field in dataclasses.fields(record):
        declaration = declaration_of(field)
        if isinstance(declaration, Flag):
            parameters.append(_option(field, declaration))
        elif isinstance(declaration, Argument):
            parameters.append(_argument(field, declaration))
    return parameters


def _type_of(field: dataclasses.Field[Any]) -> tuple[type, bool]:
    """Return the type of one value of a field, and whether the field is a tuple of those."""
    declared = get_args(field.type)[0]
    members = [member for member in get_args(declared) if member not in (NoneType, Ellipsis)]
    return members[0] if members else declared, get_origin(declared) is tuple


def _option(field: dataclasses.Field[Any], flag: Flag) -> click.Option:
    value_type, is_repeatable = _type_of(field)
    settings: dict[str, Any] = {"default": field.default, "help": flag.summary, "hidden": not flag.summary}
    settings |= {"envvar": flag.variable, "show_envvar": flag.shows_variable}
    if value_type is bool:
        settings |= {"is_flag": True, "flag_value": True}
    else:
        settings |= {"metavar": flag.metavar, "multiple": is_repeatable}
    if flag.choices:
        settings["type"] = click.Choice(flag.choices.split())
    elif value_type is int:
        settings["type"] = click.IntRange(0)
    elif value_type is Path:  # a list of paths may have folders, and a single path is a file to write
        settings["type"] = click.Path(path_type=Path, resolve_path=is_repeatable, dir_okay=is_repeatable)
    return click.Option([*flag.names.split(), field.name], **settings)


def _argument(field: dataclasses.Field[Any], argument: Argument) -> click.Argument:
    value_type, is_repeatable = _type_of(field)
    is_required = field.default is dataclasses.MISSING
    settings: dict[str, Any] = {"type": value_type, "nargs": -1 if is_repeatable else 1, "metavar": argument.metavar}
    if not (is_required or is_repeatable):
        settings["default"] = field.default
    if argument.is_service:
        settings["shell_complete"] = _complete_service
    return click.Argument([field.name], required=is_required, **settings)


def _complete_service(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Return the services that a shell offers. A project that does not load has none, and a command tells why."""
    from sextant._tools.compose.context import choice_of
    from sextant._tools.compose.definition import load_definition

    assert ctx.parent is not None, "it is a verb's"
    try:
        definition = load_definition(choice_of(Settings(**ctx.parent.params)))
    except SextantError:
        return []
    names = [*definition.services, *definition.model.inactive_services] if definition else []
    return sorted(name for name in names if name.startswith(incomplete))
