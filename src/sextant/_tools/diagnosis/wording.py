"""Phrases that several rules share."""

import shlex
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from itertools import islice

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.secrets import mask_continuations, mask_secrets
from sextant._shared.foundation.terminal import escape_terminal, without_colours
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import Code, Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.snapshot import Snapshot, group

WHOLE_LOG = "No rule knows more. The whole log:"
_MAX_CANDIDATES = 200


def listing(items: Iterable[object], limit: int = 5) -> str:
    """Join distinct items with commas, counting those past ``limit``. No items give "none"."""
    texts = list(dict.fromkeys(map(str, items)))
    more = f" and {len(texts) - limit} more" if len(texts) > limit else ""
    return (", ".join(texts[:limit]) or "none") + more


def label_text(labels: Mapping[str, str]) -> str:
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items()))


def shorten(text: str, limit: int = 200) -> str:
    """Return ``text`` on one line of at most ``limit`` characters."""
    line = " ".join(word for part in mask_continuations(text.split("\n")) for word in part.split())
    if len(line) > limit:  # a part of a secret would not be recognized later
        line = mask_secrets(line)
    return line if len(line) <= limit else f"{line[: limit - 1]}…"


def span_of_time(seconds: float) -> str:
    if seconds < 120:
        return f"{max(seconds, 0):.0f} s"
    return f"{seconds // 60:.0f} min" if seconds < 7200 else f"{seconds // 3600:.0f} h"


def ago(seconds: float) -> str:
    return f"{span_of_time(seconds)} ago"


def times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


def counted(count: int, noun: str, plural: str = "") -> str:
    return f"{count} {noun if count == 1 else plural or f'{noun}s'}"


def kubectl(verb: str, ref: ObjectRef, flags: str = "") -> str:
    """Return the command that applies ``verb`` to the object. Names are quoted: a Role's may be any text."""
    words = ["kubectl", f"-n {shlex.quote(ref.namespace)}" if ref.namespace else "", verb, shlex.quote(str(ref)), flags]
    return " ".join(filter(None, words))


def closest(name: str, candidates: Iterable[str]) -> str:
    """Return the candidate of which ``name`` is most likely a misspelling or an abbreviation, or ""."""
    names = {candidate.lower(): candidate for candidate in islice(candidates, _MAX_CANDIDATES) if candidate != name}
    wanted = name.lower()
    matches = get_close_matches(wanted, names, n=1, cutoff=0.7)
    matches += [known for known in names if wanted in known.split("-") or known in wanted.split("-")]
    return names[matches[0]] if matches else ""


def namesakes(snapshot: Snapshot, missing: ObjectRef) -> list[str]:
    """Return the other namespaces that have an object with the kind and name of ``missing``."""
    return snapshot.derived(_namespaces_by_name).get((missing.kind, missing.name), [])


def near_misses(snapshot: Snapshot, missing: ObjectRef) -> tuple[Evidence, ...]:
    """Describe the objects that may have been meant by a reference to ``missing``."""
    kind = missing.kind
    if similar := closest(missing.name, map(meta.name, snapshot.in_namespace(kind, missing.namespace))):
        return (Evidence("spec", f"there is a {kind} named {similar}"),)
    if others := namesakes(snapshot, missing):
        text = f"a {kind} {missing.name} exists in another namespace: {listing(others, 3)}"
        return (Evidence("spec", text).coded(Code.IN_OTHER_NAMESPACE),)
    return ()


def from_event(event: JSONObject) -> Evidence:
    ref = ObjectRef.named_by(event["involvedObject"])
    return Evidence("event", shorten(f"{event.get('reason', '')}: {event.get('message', '')}", 600), ref)


def from_condition(obj: JSONObject, found: JSONObject) -> Evidence:
    parts = (f"{found['type']}={found['status']}", found.get("reason"), found.get("message"))
    return Evidence("status", shorten(": ".join(str(part) for part in parts if part), 600), ObjectRef.of(obj))


def coded_as_reported(finding: Finding, report: JSONObject) -> Finding:
    """Mark a finding as a broken reference if the controller's own message, in an event or a condition, says so."""
    is_broken = any(words in report.get("message", "") for words in ("not exist", "no ready"))
    return finding.coded(Code.BROKEN_REFERENCE) if is_broken else finding


def _namespaces_by_name(snapshot: Snapshot) -> dict[tuple[str, str], list[str]]:
    kinds = ("Service", "Secret", "ConfigMap", "PersistentVolumeClaim", "ServiceAccount", "Role", "Gateway")
    return group(((kind, meta.name(obj)), meta.namespace(obj)) for kind in kinds for obj in snapshot.all(kind))


def printable(text: str) -> str:
    """Return text from logs and events as one line, without its colours and with other control characters escaped."""
    return escape_terminal(without_colours(text).replace("\n", " "))
