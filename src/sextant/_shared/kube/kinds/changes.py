"""The records of the change history, as the API server stores and serves them; see ``docs/format/control-plane.md``."""

from collections.abc import Iterator
from typing import Any, Final, Literal

import msgspec
import orjson

from sextant._shared.kube.apimachinery.meta import parse_rfc3339

PATH: Final = "/apis/history.sextant.dev/v1/changes"
MAX_LIMIT: Final = 5000
"""The most records that one request returns."""
RESTORED: Final = "a snapshot was restored, which undid the changes of that period"
"""The reason of a gap whose records are there, but no longer in effect."""

Operation = Literal["create", "update", "delete", "remove", "event"]
_SIGNS: Final = {"add": "+", "remove": "-", "replace": "~"}
_VERBS: Final = {"create": "created", "update": "changed", "delete": "deleted", "remove": "finalized"}


class FieldChange(msgspec.Struct, frozen=True, omit_defaults=True):
    """One field that a write added, removed or replaced.

    A ``concealed`` field has no values. Text of several lines has the changed ``lines`` of a unified diff instead.
    """

    path: str
    op: Literal["add", "remove", "replace"]
    old: Any = None
    new: Any = None
    lines: tuple[str, ...] = ()
    concealed: bool = False


class EventSummary(msgspec.Struct, frozen=True):
    """The latest state of an Event."""

    type: str
    reason: str
    message: str
    count: int


class Change(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A committed write to an object, or an Event about it.

    ``delete`` is the request to delete, and ``remove`` the end of an object that a grace period or a finalizer held.
    ``automatic`` marks the control plane's own follow-up work, such as a ReplicaSet's pods. ``truncated`` means that
    more fields changed than are listed.
    """

    id: str
    time: str
    operation: Operation
    kind: str
    name: str
    user: str
    group: str = ""
    resource: str = ""
    namespace: str = ""
    subresource: str = ""
    manager: str = ""
    impersonated_by: str = ""
    automatic: bool = False
    fields: tuple[FieldChange, ...] = ()
    truncated: bool = False
    event: EventSummary | None = None

    @property
    def unix_time(self) -> float:
        return parse_rfc3339(self.time)

    @property
    def summary(self) -> str:
        """Who did what to which object, as a sentence without its time."""
        subject = f"{self.kind.lower()}/{self.name}"
        if event := self.event:
            return f"{subject}: {event.type} {event.reason}{f' ({event.count} times)' * (event.count > 1)}"
        author = f"{self.impersonated_by} as {self.user}" if self.impersonated_by else self.user
        verb = "evicted" if self.subresource == "eviction" else _VERBS[self.operation]
        return f"{author}{f' ({self.manager})' if self.manager else ''} {verb} {subject}"


class Gap(msgspec.Struct, frozen=True):
    """A period from which records may be missing."""

    start: str
    end: str
    reason: str


class ChangeList(msgspec.Struct, frozen=True):
    """Records, oldest first. ``truncated`` means that older ones match too."""

    items: list[Change] = []
    gaps: list[Gap] = []
    truncated: bool = False

    def in_effect(self) -> list[Change]:
        """Return the records that no restore of a snapshot has undone. A later restore may undo an earlier one."""
        restores = ((parse_rfc3339(gap.end), parse_rfc3339(gap.start)) for gap in self.gaps if gap.reason == RESTORED)
        undone: list[tuple[float, float]] = []

        def is_undone(time: float) -> bool:
            return any(start < time <= end for start, end in undone)

        for end, start in sorted(restores, reverse=True):
            if not is_undone(end):
                undone.append((start, end))
        return [change for change in self.items if not is_undone(change.unix_time)]

    def complete_since(self, asked_since: float) -> float:
        """Return the Unix time from which no record is missing, in the answer to a query from ``asked_since`` on."""
        first = [change.unix_time for change in self.items[:1] if self.truncated]
        return max([asked_since, *first, *(parse_rfc3339(gap.end) for gap in self.gaps)])


def diff_lines(change: Change) -> Iterator[str]:
    """Yield a change's diff. Each line begins with ``+``, ``-``, ``~`` or a space, and has no line feed."""
    for field in change.fields:
        yield from field_lines(field, "value not recorded")
    if change.truncated:
        yield "  (more fields changed than were recorded)"


def field_lines(field: FieldChange, if_concealed: str) -> Iterator[str]:
    """Yield the lines of one field in a diff."""
    heading = f"{_SIGNS[field.op]} {field.path}"
    if field.concealed:
        yield f"{heading} ({if_concealed})"
    elif field.lines:
        yield f"{heading}:"
        yield from (f"{line[:1]}     {line[1:]}" for line in field.lines)
    elif field.op == "replace":
        yield f"{heading}: {_text(field.old)} -> {_text(field.new)}"
    else:
        yield f"{heading}: {_text(field.new if field.op == 'add' else field.old)}"


def _text(value: object) -> str:
    """Return a value as JSON, or bare if it is a word that cannot be mistaken for anything else."""
    is_word = isinstance(value, str) and value.isprintable() and value[:1].isalpha() and " " not in value
    return str(value) if is_word and value not in ("true", "false", "null") else orjson.dumps(value).decode()
