"""The CRI's services and messages."""

from pathlib import Path

from sextant._shared.cri.json_calls import IMAGES, RUNTIME, code_name
from sextant._shared.wire.proto.schema import Schema

__all__ = ["IMAGES", "MESSAGE_BYTES", "RUNTIME", "SCHEMA", "SHUTTING_DOWN", "code_name"]

MESSAGE_BYTES = 16 << 20
SHUTTING_DOWN = "the node is shutting down"
"""The message with which Sextant's runtime refuses to start anything after ``BeginShutdown``.

It is also the status message of a container that is stopped then.
"""

SCHEMA = Schema(Path(__file__).with_name("api.z"), texts={"runtime.v1.KeyValue.value"})
