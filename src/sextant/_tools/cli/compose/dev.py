"""``sextant dev --docker``: turns the flags of ``dev`` into those of ``compose up``."""

import math
import os
from dataclasses import replace
from pathlib import Path

import click
from click.core import ParameterSource

from sextant._tools.cli.compose.parsing import run_command
from sextant._tools.cli.compose.syntax import default_settings
from sextant._tools.cli.options import NAMES
from sextant._tools.compose.commands.up import UP, UpOptions
from sextant._tools.project.compose_file.loading import find_compose_files
from sextant._tools.project.sources.boundary import UNBOUNDED

_SHARED = ("profiles", "allowed_paths", "approves_all", "is_strict", "any_port", "no_install", "data_dir")
_ACCEPTED = {*_SHARED, "directory", "docker", "once", "manifests", "timeout", "local", "no_instrument", "no_manifests"}


def refuse_other_flags(context: click.Context) -> None:
    root = context.find_root()
    others = [(context, param) for param in context.command.params if param.name not in _ACCEPTED]
    others += [(root, param) for param in root.command.params if param.name in NAMES]
    for owner, param in others:
        if owner.get_parameter_source(str(param.name)) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"--docker and {max(param.opts, key=len)} exclude each other")


def run_on_engine(context: click.Context, directory: Path, wait_seconds: float) -> int:
    given = context.params
    files = tuple(map(str, given["manifests"]))
    if not (files or find_compose_files(directory, os.environ, UNBOUNDED)):
        raise click.ClickException(f"--docker needs a Compose file, and {directory} has none: -f names one")
    shared = {name: given[name] for name in _SHARED}
    settings = replace(default_settings(), **shared, files=files, project_directory="" if files else str(directory))
    is_once = given["once"]
    options = UpOptions(is_dev=True, build=True, wait=is_once, watch=not is_once, wait_timeout=math.ceil(wait_seconds))
    return run_command(UP, settings, options)
