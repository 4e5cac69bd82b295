"""Sends OTLP over gRPC."""
