"""Formats of the Go standard library that the originals expose, such as durations and letter case."""
