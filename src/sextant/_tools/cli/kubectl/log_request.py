"""The flags of ``logs``."""

from dataclasses import dataclass

SELECTOR_TAIL = 10


@dataclass(frozen=True, slots=True)
class LogRequest:
    """The flags of ``logs``."""

    container: str = ""
    all_containers: bool = False
    selector: str = ""
    follow: bool = False
    previous: bool = False
    timestamps: bool = False
    prefix: bool = False
    tail: int | None = None
    """The number of lines, or -1 for all. By default all, but ``SELECTOR_TAIL`` with a selector."""
    since: float = 0.0
    since_time: str = ""
    limit_bytes: int = 0
    max_log_requests: int = 5

    def query(self, container: str) -> list[tuple[str, str]]:
        default = SELECTOR_TAIL if self.selector else -1
        tail = default if self.tail is None else self.tail
        pairs = {
            "container": container,
            "follow": "true" * self.follow,
            "previous": "true" * self.previous,
            "timestamps": "true" * self.timestamps,
            "tailLines": str(tail) if tail >= 0 else "",
            "sinceSeconds": str(max(1, round(self.since))) if self.since else "",
            "sinceTime": self.since_time,
            "limitBytes": str(self.limit_bytes) if self.limit_bytes else "",
        }
        return [(name, value) for name, value in pairs.items() if value]
