"""The errors and warnings about a project."""

import contextlib
import enum
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Self

from sextant._shared.foundation.errors import SextantError, one_sentence


class DevError(SextantError):
    """The project cannot be read, deployed or started. The text may have several lines, and is shown as it is."""


def missing_network(name: str) -> DevError:
    return DevError(
        f"network {name} declared as external, but could not be found\n"
        f"Start the project that defines it, or run 'docker network create {name}'. "
        f"With 'name: {name}' in place of 'external', the project creates it"
    )


@dataclass(frozen=True, slots=True)
class ComposeWarning:
    """A warning about a Compose project, with fields for the code that chooses which warnings to show."""

    text: str
    service: str = ""
    """The key of the service whose settings it is about, or "" if it is about the project."""
    keys: tuple[str, ...] = ()
    """The dotted paths of those settings, such as ``build.ssh``."""
    variable: str = ""
    """The variable that is not set, if that is what it says."""

    def in_file(self, name: str) -> Self:
        """Return the warning with a file's name before its text."""
        return replace(self, text=f"{name}: {self.text}")

    def is_about(self, key: str) -> bool:
        """Whether it is about a key such as ``build``, or one below that."""
        return any(own == key or own.startswith(f"{key}.") for own in self.keys)


@contextlib.contextmanager
def ending_with(line: str) -> Iterator[None]:
    """Add a last line, unless it is empty, to the text of a failure in the block, which is then a ``DevError``."""
    try:
        yield
    except DevError as error:
        if line:
            error.args = (f"{error}\n{line}",)
        raise
    except (SextantError, OSError) as error:
        if line:
            raise DevError(f"{one_sentence(error)}\n{line}") from error
        raise


class Cause(enum.Enum):
    """Why a workload has failed, where that is evident and lies outside what its program loads."""

    PORT = "it listens elsewhere than expected"
    NOT_RUN = "its program was never started"
    DEPENDENCY = "a workload that it depends on has failed"
