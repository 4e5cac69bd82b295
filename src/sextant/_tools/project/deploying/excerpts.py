"""Chooses the lines of a failed program's output that are worth repeating."""

import re
from collections.abc import Sequence

from sextant._shared.foundation.formats.loglines.frames import AT_FRAME
from sextant._shared.foundation.formats.loglines.levels import ERROR, severity_of_line
from sextant._shared.foundation.secrets import mask_continuations, mask_secrets

# An exception or a compiler's message, anywhere in a line: "a.ts(1,7): error TS2322: …"
_ERROR = re.compile(r"(Error|Exception)( \[\w+\])?: |\berror( TS\d+)?: |\b(FATAL|ERROR)[]:]")
_OF_EACH_END = 2
_WIDTH = 600


def excerpt(output: Sequence[str], count: int) -> list[str]:
    """Return the last ``count`` lines, after the first and last error messages among the earlier ones.

    Of a Java or JavaScript stack trace only the first frame is kept, so that it does not displace its message.
    """
    lines = [
        line
        for previous, line in zip(["", *output], mask_continuations(output), strict=False)
        if line.strip() and not (AT_FRAME.match(line) and AT_FRAME.match(previous))
    ]
    last = lines[-count:]
    earlier = dict.fromkeys(line for line in lines[:-count] if line not in last)
    errors = [line for line in earlier if severity_of_line(line) >= ERROR or _ERROR.search(line)]
    del errors[_OF_EACH_END:-_OF_EACH_END]
    chosen = [*errors, "...", *last] if errors else last
    return [line[:_WIDTH] + "..." * (len(line) > _WIDTH) for line in map(mask_secrets, chosen)]
