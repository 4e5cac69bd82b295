"""Refuses telemetry while the process uses too much memory."""
