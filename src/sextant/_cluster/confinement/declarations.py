"""Looks up how a component has declared that it uses the path in one of its settings.

A profile is computed by the supervisor, and before a sandbox is entered, so it must not import components. The built-in
ones annotate their fields (see ``foundation.path_access``), and ``declarations.json`` is generated from that. Other
packages declare theirs as entry points, such as ``exporters.spool.folder = "read"``.
"""

import re
from functools import cache
from pathlib import Path

import msgspec

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.path_access import PathAccess

ENTRY_POINT_GROUP = "sextant.confinement"
TABLE_FILE = Path(__file__).with_name("declarations.json")
KUBECONFIG_SECTION = "kubeconfig"
UNDECLARED_SECTION = "undeclared"
_INSTANCE_NAME = re.compile(r"/[^.]*")


class Declaration(msgspec.Struct, frozen=True, omit_defaults=True):
    """The declaration of one setting: the access to its path, or the section that it opens."""

    access: PathAccess | None = None
    section: str = ""
    """The name of the section with the settings below this one or, with ``access``, with those in its file."""
    directory_if: tuple[str, ...] = ()
    """The neighbouring settings with which the directory around the path is written."""


Table = dict[str, dict[str, Declaration]]
"""Each section's settings that lead to a path. A system's top level is the section with the system's name.

``*SUFFIX`` stands for the other keys with that ending. Components are listed under their ``component_key``.
"""
UNUSED, UNDECLARED = Declaration(PathAccess.UNUSED), Declaration(PathAccess.UNDECLARED)


def declaration_of(section: str, key: str) -> Declaration:
    """Return the declaration of the dotted ``key`` below ``section``.

    It is ``UNDECLARED`` only for the settings of users' own code.
    """
    declaration = Declaration(section=section)
    for name in key.split("."):
        if declaration.access is not None:
            return _of_other_package(key) if declaration == UNDECLARED else UNUSED
        settings = _built_in()[declaration.section]
        others = (settings[pattern] for pattern in settings if pattern[0] == "*" and name.endswith(pattern[1:]))
        declaration = settings.get(name) or settings.get(component_key(name)) or next(others, UNUSED)
    return _of_other_package(key) if declaration == UNDECLARED else declaration


def component_key(component_id: str) -> str:
    """Return the type of a collector component without case and underscores, which the collector ignores."""
    return component_id.partition("/")[0].strip().replace("_", "").lower()


def entry_point_name(key: str) -> str:
    """Return the name under which another package declares the setting ``key``."""
    return _INSTANCE_NAME.sub("", key)


def _of_other_package(key: str) -> Declaration:
    return _entry_points().get(entry_point_name(key), UNDECLARED)


@cache
def _built_in() -> Table:
    return msgspec.json.decode(TABLE_FILE.read_bytes(), type=Table) | {UNDECLARED_SECTION: {"*": UNDECLARED}}


@cache
def _entry_points() -> dict[str, Declaration]:
    from importlib.metadata import entry_points

    declarations = {}
    for point in entry_points(group=ENTRY_POINT_GROUP):
        try:
            declarations[point.name] = Declaration(PathAccess(point.value))
        except ValueError as error:
            valid = ", ".join(access.value for access in PathAccess if access is not PathAccess.UNDECLARED)
            raise ConfigError(
                f"the entry point {point.name} of {ENTRY_POINT_GROUP} is {point.value!r} (valid values: {valid})"
            ) from error
    return declarations
