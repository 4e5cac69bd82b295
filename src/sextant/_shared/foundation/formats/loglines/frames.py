"""The lines of stack traces."""

import re

PYTHON_TRACEBACK = "Traceback (most recent call last):"
PYTHON_CHAIN = ("During handling of the above exception", "The above exception was the direct cause")
# Of Java, JavaScript and .NET: "  at a.B.c(B.java:7)", "  ... 3 more"
AT_FRAME = re.compile(r"\s++(?:at \S.*(?:[)\]{]|:(?:line )?\d+)|\.\.\. \d+ (?:more|common frames omitted))$")
# Of any language: '  File "a.py", line 7', "  from a.rb:7", "  /a.go:7", "goroutine 1 [running]:", "#0 /a.php(7)"
FRAME = re.compile(r'\s++(at \S|File "|from \S+:\d|\S+\.(go|rb):\d)|goroutine \d+ \[|#\d+ \S+\(\d+\)|Stack trace:')
# "Caused by: java.io.IOException: closed", "TypeError [ERR_X]: …"; the group is the line from the class on
EXCEPTION = re.compile(
    r"[\s|]*+(?:Caused by: |\[cause\]: |cause: \[?|---> |Uncaught )?"
    r"((?:[\w$]++[.:]++)*[\w$]*(?:Error|Exception|Throwable)(?::| \[|$).*)"
)
