"""Small pieces of remote write's encoding. ``promlib.columns.write_encoder`` encodes whole requests."""

from typing import Final

from sextant._shared.promlib.columns.keys import encode_key
from sextant._shared.promlib.model.labels import Labels

TIME_WIDTH: Final = 6
"""The bytes that the varint of a timestamp takes, up to ``LATEST_TIME``."""
LATEST_TIME: Final = 1 << 7 * TIME_WIDTH


def encode_labels(labels: Labels) -> bytes:
    """Encode labels as the protobuf ``labels`` field of a remote write 1.0 ``TimeSeries``."""
    return encode_key(tuple(map(tuple, labels)))
