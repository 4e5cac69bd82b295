"""Protection against requests that expand hugely when decoded."""

from sextant._shared.wire.protobuf.decode_limits import exceeds_decode_limit, json_exceeds_decode_limit

__all__ = ["exceeds_decode_limit", "json_exceeds_decode_limit"]
