"""Answers a shell that asks how the word under its cursor can go on. No command imports this package.

An answer comes within seconds, and is empty if anything fails. Nothing is started, asked or written to standard error.
The scripts and their protocols are click's. Upstream counterpart: kubectl's ``pkg/util/completion``.
"""
