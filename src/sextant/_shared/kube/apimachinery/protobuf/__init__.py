"""The protobuf wire format of the built-in kinds, which Go clients send and kubectl's libraries prefer.

A body is a four-byte prefix (``k8s`` and a zero byte) and a runtime.Unknown envelope that holds the object's message.
Field numbers come from a generated data file (see scripts/generate/build_protobuf_fields.py). In Python, an object is
the JSON document that Go would produce for the message.
"""

from sextant._shared.kube.apimachinery.protobuf.decoding import decode_envelope, decode_message
from sextant._shared.kube.apimachinery.protobuf.encoding import encode_envelope, encode_message, watch_frame
from sextant._shared.kube.apimachinery.protobuf.fields import MAGIC, MEDIA_TYPE, ProtobufError, message_of

__all__ = [
    "MAGIC",
    "MEDIA_TYPE",
    "ProtobufError",
    "decode_envelope",
    "decode_message",
    "encode_envelope",
    "encode_message",
    "message_of",
    "watch_frame",
]
