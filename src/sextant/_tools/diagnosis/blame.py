"""Blames a change whose new text a failure quotes, and words the step that takes a change back."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from sextant._shared.kube.kinds.changes import Change, FieldChange
from sextant._tools.diagnosis.apps import owners
from sextant._tools.diagnosis.changes import candidates, subject_of, undo_step
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.pods import analysis_of, containers, failed_exit, log_of
from sextant._tools.diagnosis.rule import Trait
from sextant._tools.diagnosis.signatures import is_error
from sextant._tools.diagnosis.snapshot import TROUBLE, Snapshot
from sextant._tools.diagnosis.wording import WHOLE_LOG, shorten

_WORD = re.compile(r"[\w/][\w./-]{2,}\w")
_LINES_AFTER_ERROR = 3
_MAX_PODS = 5
_MAX_LINES = 200


@dataclass(frozen=True, slots=True)
class Blame:
    """A change, and its changed line or field that the failure quotes."""

    change: Change
    line: str
    quote: str


def quoted_change(snapshot: Snapshot, finding: Finding, traits: Trait) -> Blame | None:
    """Return the latest change that brought a line or a word which the failure quotes."""
    if Trait.UNEXPLAINED not in traits or not (changes := candidates(snapshot, finding, traits)):
        return None
    text = "\n".join(" ".join(line.split()) for line in _failure_lines(snapshot, finding))
    for change in reversed(changes):
        if change.operation != "update":
            continue
        for field in change.fields:
            for line, quotes in _new_texts(field):
                if quote := next((one for one in quotes if _has(text, one)), None):
                    return Blame(change, line, quote)
    return None


def led_by(snapshot: Snapshot, finding: Finding, blame: Blame) -> Finding:
    """Rewrite a finding so that it leads with the changed line, and advises to undo that change.

    If a crash has an error about something else, that error leaves the headline.
    """
    is_elsewhere = finding.rule == "crash" and not _has(finding.cause, blame.quote)
    symptom = finding.cause.partition(": ")[0] if is_elsewhere else finding.cause
    place = f" of {subject_of(blame.change)}"
    undo = undo_step(snapshot, blame.change, finding)
    if app := snapshot.derived(owners).get(finding.object):
        place = ""
        undo = f"take it back in {app.file}, then {app.command('up -d')}"
        symptom = re.sub(r"^container \S+", "it", symptom)
    cause = f"its error quotes a recent change{place}: {shorten(blame.line, 120)}; {symptom}"
    otherwise = finding.next_step.replace(WHOLE_LOG, "See the whole log:")
    return replace(finding, cause=cause, next_step=f"Correct that change, or undo it: {undo}\nOtherwise: {otherwise}")


def _has(text: str, quote: str) -> bool:
    return quote in text and bool(re.search(rf"(?<![\w/-]){re.escape(quote)}(?![\w-])", text))


def _failure_lines(snapshot: Snapshot, finding: Finding) -> Iterator[str]:
    """Yield the failure's own words: the errors of its containers, and the lines with which a last error goes on."""
    yield from (one.text for one in finding.evidence if one.source == "event")
    pods = snapshot.pods_among(finding.affected)[:_MAX_PODS]
    for container in (one for pod in pods for one in containers(pod)):
        tail = log_of(snapshot, container)
        if tail and failed_exit(snapshot, container):
            yield from _from_last_errors(tail.lines)
            yield tail.complaint
        else:
            yield from (one.message for one in analysis_of(snapshot, container).errors if one.verdict in TROUBLE)


def _from_last_errors(lines: Sequence[str]) -> Iterator[str]:
    for place in [place for place, line in enumerate(lines) if is_error(line) and not line[0].isspace()][-2:]:
        yield from lines[place : place + 1 + _LINES_AFTER_ERROR]


def _new_texts(field: FieldChange) -> Iterator[tuple[str, list[str]]]:
    """Yield each line that a change brought, with the texts that would quote it: the whole, and its new words."""
    if field.concealed or field.op == "remove" or "metadata." in field.path:
        return
    before = "\n".join([str(field.old), field.path, *(line[1:] for line in field.lines if line[:1] != "+")])
    known = set(_WORD.findall(before))
    added = [line[1:] for line in field.lines if line[:1] == "+"]
    for line in (added or list(_leaves(field.new)))[:_MAX_LINES]:
        whole = " ".join(line.split())
        words = [word for word in _WORD.findall(whole) if word not in known and not is_error(word)]
        if words and not whole.startswith("#"):
            yield whole if added else f"{_name_of(field)} = {whole}", [whole, *words]


def _leaves(value: object) -> Iterator[str]:
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _leaves(inner)
    elif value is not None and not isinstance(value, bool):
        yield from str(value).splitlines()


def _name_of(field: FieldChange) -> str:
    """Return the last name in a path such as ``containers[web].env[MODE].value`` or ``data["app.conf"]``."""
    path = field.path.removesuffix(".value")
    return (
        path.rpartition("[")[2].strip(']"').removeprefix("environment.")
        if path.endswith("]")
        else path.rpartition(".")[2]
    )
