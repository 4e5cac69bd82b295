"""Counts spans, span events, metrics, data points and log records."""
