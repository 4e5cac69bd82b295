"""Type annotations by which a configuration field declares what its component does with the host path in it.

A sandboxed system can access only what is declared so::

    ca_file: ReadPath[str] = ""
    output_paths: OutputFile[list[str] | None] = None

The annotation encloses the field's whole type. ``make docs`` collects the declarations for ``cluster.confinement``.
"""

import enum
from dataclasses import dataclass
from typing import Annotated, TypeVar

T = TypeVar("T")


class PathAccess(enum.Enum):
    """What a component does with the path in one of its settings."""

    UNUSED = "unused"
    READ = "read"
    KUBECONFIG = "kubeconfig"
    PYTHON_CLASS = "python_class"
    """The value is ``FILE:CLASS``, and the file is read."""
    WRITE_FILE = "write_file"
    WRITE_DIRECTORY = "write_directory"
    UNDECLARED = "undeclared"
    """The value is handed to the user's own code, so its use is unknown."""


@dataclass(frozen=True, slots=True)
class Content:
    """Declares that an untyped mapping, or the file that the field names, has the settings of the type ``kind``."""

    kind: object


@dataclass(frozen=True, slots=True)
class DirectoryIf:
    """Declares that files are created beside the field's file if one of the neighbouring ``settings`` is given."""

    settings: tuple[str, ...]


ReadPath = Annotated[T, PathAccess.READ]
"""A file, directory or glob pattern that is only read."""
KubeconfigPath = Annotated[T, PathAccess.KUBECONFIG]
"""A kubeconfig, which is read along with the files that it names."""
OutputFile = Annotated[T, PathAccess.WRITE_FILE]
OutputDirectory = Annotated[T, PathAccess.WRITE_DIRECTORY]
NoAccess = Annotated[T, PathAccess.UNUSED]
"""A field that looks like a host path but needs no access: the path of a URL, or one that ``up`` sets and mounts."""
