"""The CRI's services and messages."""

import re
from pathlib import Path

from sextant.wire.proto.schema import Schema

RUNTIME = "runtime.v1.RuntimeService"
IMAGES = "runtime.v1.ImageService"
MESSAGE_BYTES = 16 << 20

SCHEMA = Schema(Path(__file__).with_name("api.z"), texts={"runtime.v1.KeyValue.value"})


def code_name(code: str) -> str:
    """A gRPC code's name as the specification writes it, ``NOT_FOUND``, out of Go's form ``NotFound`` too."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", code).upper() or "UNKNOWN"
