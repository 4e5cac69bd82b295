"""The CLI's exit codes, which follow the conventions of kubectl, promtool and the shell."""

OK = 0
FAILURE = 1
USAGE = 2
FINDINGS = 3
INCOMPLETE = 4
"""A backup is sound, but lacks data that the cluster uses."""
TIMEOUT = 124
INTERRUPTED = 130
