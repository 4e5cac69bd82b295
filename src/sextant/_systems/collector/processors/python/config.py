"""Configuration of the ``python`` processor."""

from typing import Annotated, Any, Literal

import msgspec

from sextant._shared.foundation.path_access import PathAccess, ReadPath
from sextant._systems.collector.component import Config


class PythonConfig(Config, frozen=True):
    """Configuration of the ``python`` processor.

    ``function`` is ``module:name``, and ``path`` lists additional directories to import the module from.
    ``error_mode`` says what an exception costs: the item (``drop``), the request (``propagate``), or nothing, with
    a line in the log (``ignore``) or without (``silent``).
    """

    function: str = ""
    path: ReadPath[list[str]] = msgspec.field(default_factory=list)
    arguments: Annotated[dict[str, Any], PathAccess.UNDECLARED] = msgspec.field(default_factory=dict)
    error_mode: Literal["drop", "propagate", "ignore", "silent"] = "drop"

    def __post_init__(self) -> None:
        module, colon, name = self.function.partition(":")
        if not colon or not module or not name:
            raise ValueError(f'function must be given as "module:name", found "{self.function}"')
