"""A report as text, Markdown or JSON. Text from the cluster never becomes markup or a control sequence."""

import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

import msgspec

from sextant._diagnosis.findings import CORE_KINDS, ObjectRef
from sextant._diagnosis.snapshot import group
from sextant._diagnosis.wording import listing, shorten
from sextant.foundation._secrets import mask_secrets
from sextant.foundation.terminal import escape_terminal
from sextant.plan.redaction import Redactor
from sextant.plan.report import NOT_COPIED, Entry, Report, Requests, Restart, Unseen

_SIGNS = {"created": "+", "changed": "~", "deleted": "-"}
_PLACEHOLDER = re.compile(r"redacted-[0-9a-f]{24}|(cmVkYWN0ZWQt|eyJyZWRhY3RlZC)[\w+/=]+")  # also in base64
_MAX_ITEMS = 30
_MAX_LINE = 700
_MAX_MARKDOWN_SECTION = 6500  # all sections together fit into a comment on GitHub

Item = tuple[str, ...]
"""A line, followed by its details."""


def conceal(text: str, redactor: Redactor) -> str:
    """Mask the values of Secrets, their placeholders, and whatever else looks like a secret."""
    return mask_secrets(_PLACEHOLDER.sub("(redacted)", redactor.scrub(text)))


def scrubbed(report: Report, redactor: Redactor) -> Report:
    """Return the report with all of its free text concealed."""

    def walk(value: Any) -> Any:
        if isinstance(value, dict):
            fixed = ("object", "category", "action")
            return {key: inner if key in fixed else walk(inner) for key, inner in value.items()}
        if isinstance(value, list | tuple):
            return list(map(walk, value))
        return conceal(value, redactor) if isinstance(value, str) else value

    return msgspec.convert(walk(msgspec.to_builtins(report)), Report)


def as_json(report: Report) -> str:
    document = {"version": 1, "verdict": "problems" if report.problems else "ok", **msgspec.to_builtins(report)}
    text = msgspec.json.format(msgspec.json.encode(document)).decode()
    return re.sub(r"[\x7f-\uffff]", lambda match: f"\\u{ord(match[0]):04x}", text)


def as_text(report: Report) -> str:
    sections = [f"{title}:\n" + "\n".join(f"  {line}" for line in lines) for title, lines in _sections(report)]
    return "\n\n".join([*sections, _summary(report)])


def as_markdown(report: Report) -> str:
    """Return a comment for a pull request. All foreign text is in code blocks that it cannot close."""
    parts = [f"### {_summary(report)}", _fenced(escape_terminal(shorten(origin(report), _MAX_LINE)), "text")]
    for title, lines in _sections(report):
        body = "\n".join(lines)
        if len(body) > _MAX_MARKDOWN_SECTION:
            body = body[:_MAX_MARKDOWN_SECTION].rpartition("\n")[0] + "\n… and more; -o json lists all"
        parts.append(f"**{title}**\n\n{_fenced(body, 'diff')}")
    return "\n\n".join(parts)


FORMATS = {"text": as_text, "json": as_json, "markdown": as_markdown}


def origin(report: Report) -> str:
    return f"Rehearsed on a copy of {report.context} from {report.taken_at}"


def _fenced(body: str, language: str) -> str:
    fence = "`" * max([3, *(len(run) + 1 for run in re.findall(r"`+", body))])
    return f"{fence}{language}\n{body}\n{fence}"


def counted(number: int, noun: str) -> str:
    return f"1 {noun}" if number == 1 else f"{number} {noun}s"


def _sections(report: Report) -> Iterator[tuple[str, list[str]]]:
    warnings = [(f"* warning: {text}",) for text in report.warnings]
    scope = [] if report.namespaces is None else [(f"? namespaces other than {listing(report.namespaces)}",)]
    unseen = group(((one.reason, one.namespaces), one) for one in report.not_seen if one.reason != NOT_COPIED)
    names = Counter(_name(write.object) for write in report.changes)
    sections: dict[str, list[Item]] = {
        "Problems": [_entry("!", entry) for entry in report.problems],
        "Data left behind": [_entry("!", entry) for entry in report.notes if entry.category == "unused"],
        "Restarts": list(map(_restart, report.restarts)),
        "Worth knowing": [*(_entry("*", entry) for entry in report.notes if entry.category != "unused"), *warnings],
        "Changes": [
            (f"{_SIGNS[write.action]} {_name(write.object, is_ambiguous=names[_name(write.object)] > 1)}",)
            for write in report.changes
        ],
        "Problems that existed before": [_entry("*", entry)[:1] for entry in report.existing],
        "Not seen": [*scope, *map(_unseen, unseen.values())],
        "Assumed": [(f"? {text}",) for text in report.assumptions],
        "Not run": [(f"? {text}",) for text in report.not_run],
    }
    for title, items in sections.items():
        lines = [
            ("    " if index else "") + escape_terminal(shorten(line, _MAX_LINE))
            for item in items[:_MAX_ITEMS]
            for index, line in enumerate(item)
        ]
        if len(items) > _MAX_ITEMS:
            lines.append(f"… and {len(items) - _MAX_ITEMS} more; -o json lists all")
        if lines:
            yield title, lines


def _name(ref: ObjectRef, *, is_ambiguous: bool = False) -> str:
    needs_group = ref.group and (is_ambiguous or ref.kind in CORE_KINDS)
    name = f"{ref.kind.lower()}.{ref.group}/{ref.name}" if needs_group else str(ref)
    return f"{name} in {ref.namespace}" if ref.namespace else name


def _entry(sign: str, entry: Entry) -> Item:
    return (f"{sign} {_name(entry.object)}: {entry.message}", *entry.details)


def _restart(restart: Restart) -> Item:
    ready = f"ready: {restart.ready_before} before, {restart.fewest_ready} at fewest, {restart.ready_after} after"
    sign, downtime = ("!", " with DOWNTIME") if restart.has_downtime else ("~", "")
    causes = restart.causes if len(restart.causes) <= 5 else (*restart.causes[:4], listing(restart.causes[4:], 1))
    return (f"{sign} {_name(restart.object)}: restarts {counted(restart.pods, 'pod')}{downtime} ({ready})", *causes)


def _unseen(alike: list[Unseen]) -> Item:
    """Return one line for all that is missing from the same namespaces for the same reason."""
    unseen, affected = alike[0], ", ".join(dict.fromkeys(one.affects for one in alike))
    where = f" in {listing(unseen.namespaces, 3)}" if unseen.namespaces else ""
    names = (name if name.startswith("*") else name.partition(".")[0] for one in alike for name in one.resources)
    return (f"? {listing(names, 3)}{where} ({unseen.reason}), so not checked: {affected}",)


def _requests(requests: Requests) -> str:
    mebibytes = requests.memory_bytes / 2**20
    memory = f"{round(mebibytes / 1024, 2):+g}Gi" if abs(mebibytes) >= 1024 else f"{round(mebibytes, 1):+g}Mi"
    return f"Requests: {requests.cpu_millis / 1000:+g} CPU, {memory} memory."


def _summary(report: Report) -> str:
    conclusions = [one.affects for one in report.not_seen if one.reason != NOT_COPIED]
    unchecked = f" Not checked: {listing(conclusions, 3)}." if conclusions else ""
    if not (report.changes or report.problems or report.restarts or report.notes):
        return f"Plan: no changes.{unchecked}"
    actions = Counter(write.action for write in report.changes)
    downtimes = sum(restart.has_downtime for restart in report.restarts)
    downtime = f" ({downtimes} with downtime)" if downtimes else ""
    requests = "" if report.requests == Requests() else f" {_requests(report.requests)}"
    unused = " Data is left behind." if any(entry.category == "unused" for entry in report.notes) else ""
    return (
        f"Plan: {counted(len(report.problems), 'problem') if report.problems else 'no problems'}. "
        f"{actions['created']} to create, {actions['changed']} to change, {actions['deleted']} to delete, "
        f"{len(report.restarts)} to restart{downtime}.{requests}{unused}{unchecked}"
    )
