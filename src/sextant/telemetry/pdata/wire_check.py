"""Validates OTLP requests in their usual encoding and counts their items, without building messages."""

from sextant.wire._protobuf.check import Checker

__all__ = ["Checker"]
