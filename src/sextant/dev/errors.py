"""The error of the development loop."""

from sextant.foundation.errors import SextantError


class DevError(SextantError):
    """The project cannot be read, deployed or started. The text may have several lines, and is shown as it is."""
