"""Small pieces of remote write's encoding. ``promlib.columns.write_encoder`` encodes whole requests."""

from typing import Final

TIME_WIDTH: Final = 6
"""The bytes that the varint of a timestamp takes, up to ``LATEST_TIME``."""
LATEST_TIME: Final = 1 << 7 * TIME_WIDTH
