"""The CLI's exit codes, which follow the conventions of kubectl, promtool and the shell."""

OK = 0
FAILURE = 1
USAGE = 2
FINDINGS = 3
TIMEOUT = 124
INTERRUPTED = 130
