"""Sends OTLP over HTTP."""
