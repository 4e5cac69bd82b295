"""Libraries that come with an extra of the package."""

from importlib import import_module
from typing import Any

from sextant.foundation.errors import SextantError


class MissingExtraError(SextantError):
    """A library is not installed; the message names the extra that brings it."""


def import_extra(module: str, extra: str) -> Any:
    try:
        return import_module(module)
    except ModuleNotFoundError as error:
        if error.name != module:
            raise
        raise MissingExtraError(f'{module} is not installed: in the checkout, run pip install ".[{extra}]"') from None
