"""Template errors, with the messages of Go's ``text/template``."""

from sextant._shared.foundation.errors import SextantError


class TemplateError(SextantError, ValueError):
    """A template cannot be parsed or executed."""


class CallError(ValueError):
    """A template function was called with invalid arguments."""
