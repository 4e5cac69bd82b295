"""Reads one line of a program's log: its level, the request that it reports, or a frame of a stack trace."""
