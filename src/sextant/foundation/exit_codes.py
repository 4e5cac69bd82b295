"""What the command's exit codes mean; kubectl's, promtool's and the shell's habits carried over."""

OK = 0
FAILURE = 1
USAGE = 2
FINDINGS = 3
TIMEOUT = 124
INTERRUPTED = 130
