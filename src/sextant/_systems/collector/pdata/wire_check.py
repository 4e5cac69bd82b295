"""Validates OTLP requests in their usual encoding and counts their items, without building messages."""

from sextant._shared.wire.protobuf.check import Checker

__all__ = ["Checker"]
