"""What only earlier releases' callers of the mesh need."""

from collections.abc import Iterable, Sequence

from sextant.mesh.xds.messages import _PREFIX, frame_delta_response


def encode_delta_response(type_url: str, nonce: str, entries: Iterable[bytes], removed: Sequence[str] = ()) -> bytes:
    return frame_delta_response(type_url, nonce, entries, removed)[_PREFIX.size :]
