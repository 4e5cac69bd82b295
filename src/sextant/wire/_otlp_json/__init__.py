"""Reads OTLP/JSON into the protobuf encoding, for the collector and the metrics server."""
