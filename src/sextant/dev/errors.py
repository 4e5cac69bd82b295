"""The exception type of ``sextant dev``."""

from sextant.foundation.errors import SextantError


class DevError(SextantError):
    """The project cannot be read, deployed or started. The text may have several lines, and is shown as it is."""
