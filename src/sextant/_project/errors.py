"""The exception type of ``sextant dev``."""

import contextlib
import enum
from collections.abc import Iterator

from sextant.foundation.errors import SextantError, one_sentence


class DevError(SextantError):
    """The project cannot be read, deployed or started. The text may have several lines, and is shown as it is."""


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
