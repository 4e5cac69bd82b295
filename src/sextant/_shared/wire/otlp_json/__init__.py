"""Converts between OTLP/JSON and the protobuf encoding, for the collector and the metrics server."""
