"""The protobuf messages of the Open Inference Protocol, built by scripts/generate/build_inference_protocol.py."""

import zlib
from functools import cache
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message_factory import GetMessages


def message(name: str) -> Any:
    """Return the protobuf message class with this name in the ``inference`` package."""
    return _classes()[f"inference.{name}"]


@cache
def _classes() -> dict[str, Any]:
    packed = Path(__file__).with_suffix(".z").read_bytes()
    return GetMessages(FileDescriptorSet.FromString(zlib.decompress(packed)).file)
