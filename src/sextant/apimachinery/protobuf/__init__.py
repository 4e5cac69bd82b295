"""Kubernetes' protobuf form of the built-in kinds, which Go programs send and kubectl's libraries prefer.

The envelope is four bytes (``k8s`` and a zero) and a runtime.Unknown; inside lies a message whose fields the asset
numbers (see scripts/build_protobuf_fields.py). Documents on this side are the JSON that Go would print for the message.
"""

from sextant.apimachinery.protobuf.decoding import decode_envelope, decode_message
from sextant.apimachinery.protobuf.encoding import encode_envelope, encode_message, watch_frame
from sextant.apimachinery.protobuf.fields import MAGIC, MEDIA_TYPE, ProtobufError, message_of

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
