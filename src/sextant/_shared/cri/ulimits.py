"""Resource limits as Docker's ``--ulimit`` writes them: ``nofile=1024:4096,memlock=-1:-1``, where -1 is no limit."""

import re
import sys
from typing import NamedTuple

if sys.platform != "win32":  # whose simulated nodes import this module, and set no limits
    import resource

ULIMITS = "sextant.dev/ulimits"
"""The annotation of a container that asks Sextant's runtime for them."""
_UNLIMITED = (1 << 64) - 1
_RLIMIT_LOCKS = 10  # Python has no name for it
_ENTRY = re.compile(
    r"(core|cpu|data|fsize|locks|memlock|msgqueue|nice|nofile|nproc|rss|rtprio|rttime|sigpending|stack)"
    r"=(-1|[0-9]{1,19}):(-1|[0-9]{1,19})"
)


class Ulimit(NamedTuple):
    """A limit, with the fields of the OCI's ``process.rlimits``."""

    type: str
    soft: int
    hard: int

    def capped(self) -> Ulimit:
        """Return it within this process's hard limit, which a container inherits and can reach by itself."""
        number = _RLIMIT_LOCKS if self.type == "RLIMIT_LOCKS" else getattr(resource, self.type)
        ceiling = resource.getrlimit(number)[1] & _UNLIMITED
        return Ulimit(self.type, min(self.soft, ceiling), min(self.hard, ceiling))


def parse_ulimits(text: str) -> list[Ulimit]:
    """Parse a list of limits, or raise ``ValueError``. Of two with one name, the last counts."""
    limits = {}
    for entry in filter(None, map(str.strip, text.split(","))):
        if not (match := _ENTRY.fullmatch(entry)):
            raise ValueError(f"{entry[:60]!r} is not NAME=SOFT:HARD with the name of a ulimit, such as nofile")
        limit = Ulimit(f"RLIMIT_{match[1].upper()}", int(match[2]) & _UNLIMITED, int(match[3]) & _UNLIMITED)
        if limit.soft > limit.hard:
            raise ValueError(f"the soft limit of {match[1]} is above its hard limit")
        limits[limit.type] = limit
    return list(limits.values())
