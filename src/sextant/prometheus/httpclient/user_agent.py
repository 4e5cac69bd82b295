"""What requests say of the program that sends them."""

from typing import Final

from sextant import __version__

USER_AGENT: Final = f"Sextant/{__version__} (like Prometheus/3.16)"
"""Some exporters answer Prometheus otherwise than other clients."""
