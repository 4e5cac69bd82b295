"""Finds the differences between two observations, and knows which are accepted."""

import functools
import re
from pathlib import Path
from typing import NamedTuple

import orjson

_WORD = re.compile(r"\w+")
_BOOKKEEPING = re.compile(r"\.metadata\.(resourceVersion|managedFields)")
_PRINTED_DATA = re.compile(r"(?<=is invalid: )\[.*|(?<=value: ).*: |(?<=, got ).*|Key: /\S+ ResourceVersion: 0, ")
_ABSENT = "(absent)"
# A path that differs in several respects is reported in the first of them.
_RESPECTS = ("stored", "reply", "warnings", "mutating", "validating", "events")


def accepted_in(file):
    """Return the pattern of each reason in a list of accepted differences."""
    paragraphs = [paragraph.strip().splitlines() for paragraph in file.read_text().split("\n# ")[1:]]
    return {reason: re.compile("|".join(patterns)) for reason, *patterns in paragraphs if patterns}


_ACCEPTED = accepted_in(Path(__file__).with_name("accepted.txt"))


class Difference(NamedTuple):
    plural: str
    action: str
    path: str
    ours: str
    theirs: str
    body: str

    def __str__(self):
        return f"{self.plural} {self.action} {self.path}: {self.ours} <> {self.theirs} | {self.body}"

    @property
    def signature(self):
        """What differences with the same cause are likely to share."""
        if self.path == "code" or self.path.endswith(("message", "warnings")):
            texts = (re.sub(r'\S+ \\?"[^"]*"', "", text)[:40] for text in (self.ours, self.theirs))
            return self.path, *texts
        action = re.sub("merge|strategic|jsonpatch|replace", "update", self.action)
        return action, self.path.partition(".fieldsV1")[0], self.ours == _ABSENT, self.theirs == _ABSENT

    def without_rewrite(self):
        """Return this difference in a sequence where no needless write explains why Sextant has stored no time."""
        is_lost = self.path.startswith("stored") and self.path.endswith("].time") and self.ours == _ABSENT
        return self._replace(path=f"{self.path}(lost)") if is_lost else self

    @property
    def is_spelling(self):
        """Whether this is an accepted empty value or time that one server leaves out, so that a sequence can go on."""
        is_empty = {self.ours, self.theirs} <= {_ABSENT, "null", "{}", '"$TIME"'}
        return is_empty and self._replace(action="get", body="null").excuse is not None

    @property
    def excuse(self):
        """The reason why this difference is accepted, if it is."""
        return _excuse(str(self))


@functools.lru_cache(maxsize=1024)
def _excuse(line):
    return next((reason for reason, pattern in _ACCEPTED.items() if pattern.search(line)), None)


def differences(plural, action, ours, theirs, body=None):
    if ours.get("code") != theirs.get("code"):
        return [Difference(plural, action, "code", _verdict(ours), _verdict(theirs), _text(body))]
    found = {}
    if action == "delete" and _is_nameless(theirs["reply"]):
        found["reply"] = Difference(plural, action, "reply(nameless)", "", _text(theirs["reply"]), _text(body))
        theirs = {**theirs, "reply": ours["reply"]}
    for respect in _RESPECTS:
        for path, own, other in _leaves(ours.get(respect), theirs.get(respect), ""):
            difference = Difference(plural, action, respect + path, _text(own), _text(other), _text(body))
            key = path.removeprefix(".object"), difference.ours, difference.theirs, difference.excuse
            found.setdefault(key, difference)
    if any(one.path.startswith("stored") and one.excuse and not one.is_spelling for one in found.values()):
        # An accepted difference in what is stored brings other versions and owners with it.
        return [one for one in found.values() if one.excuse or not _BOOKKEEPING.search(one.path)]
    return list(found.values())


def rewrites(plural, ours, theirs):
    """Yield each object that only kube-apiserver stored again, unchanged: its name, old version and new version."""
    if ours.get("code") != theirs.get("code"):
        return
    for own, other in zip(ours.get("stored", ()), theirs.get("stored", ()), strict=False):
        if isinstance(own, dict) and isinstance(other, dict) and write_of(own) < write_of(other):
            renumbered = {**other, "metadata": {**other["metadata"], "resourceVersion": _version(own)}}
            if stores_the_same(plural, {"stored": own}, {"stored": renumbered}):
                yield own["metadata"]["name"], _version(own), _version(other)


def stores_the_same(plural, ours, theirs):
    found = differences(plural, "get", *({"stored": one.get("stored")} for one in (ours, theirs)))
    return all(difference.is_spelling for difference in found)


def without_rewrite(value, name, old, new):
    """Return observations as if the object ``name`` had not been stored again: with its old version, and no event."""

    def is_rewritten(obj):
        return isinstance(obj, dict) and _version(obj) == new and obj["metadata"].get("name") == name

    def is_its_event(item):
        return isinstance(item, dict) and item.get("type") == "MODIFIED" and is_rewritten(item["object"])

    if isinstance(value, list):
        return [without_rewrite(item, name, old, new) for item in value if not is_its_event(item)]
    if is_rewritten(value):
        return {**value, "metadata": {**value["metadata"], "resourceVersion": old}}
    if value == {"resourceVersion": new}:  # a deletion's precondition
        return {"resourceVersion": old}
    if isinstance(value, dict) and ("metadata" not in value or value.keys() & {"items", "deleteOptions"}):
        return {key: without_rewrite(item, name, old, new) for key, item in value.items()}
    return value


def events_before(write, seen, watches):
    """Return the events of the first ``watches`` watches, each up to the last that a write before this one stored."""
    kept = []
    for events in seen["events"][:watches]:
        counts = (count for count, event in enumerate(events, 1) if 0 < write_of(event.get("object", {})) < write)
        kept.append(events[: max(counts, default=0)])
    return {"events": kept}


def write_of(obj):
    """Return the number of the write that stored this version of an object; 0 if it was never read back."""
    return int("".join(filter(str.isdigit, _version(obj))) or 0)


def _version(obj):
    return obj.get("metadata", {}).get("resourceVersion", "")


def _is_nameless(reply):
    return reply["kind"] != "Status" and "name" not in reply.get("metadata", {})


def _verdict(seen):
    reply = seen.get("reply", {})
    first = reply[0] if isinstance(reply, list) else reply
    return f"{seen['code']} {first.get('message', '')}".strip().replace("\n", " ")


def _text(value):
    return value if value is _ABSENT else orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode()


def _leaves(ours, theirs, path):
    """Yield the innermost values that differ, with paths that leave out positions in lists."""
    if ours == theirs:
        return
    if path.endswith(".managedFields"):
        ours, theirs = _by_manager(ours), _by_manager(theirs)
        for key in ours | theirs:
            yield from _leaves(ours.get(key, _ABSENT), theirs.get(key, _ABSENT), f"{path}[{key[-1] or ''}]")
    elif path.endswith(".message") and sorted(_WORD.findall(ours)) == sorted(_WORD.findall(theirs)):
        yield f"{path}(order)", ours, theirs
    elif path.endswith(".message") and _gist(ours) == _gist(theirs):
        yield f"{path}(data)", ours, theirs
    elif path.endswith(".causes") and _ABSENT not in (ours, theirs):  # Go visits the fields of a map in any order
        yield from _leaves(_by_field(ours), _by_field(theirs), f"{path}[]")
    elif isinstance(ours, dict) and isinstance(theirs, dict) and not _are_other_kinds(ours, theirs):
        for key in ours | theirs:
            yield from _leaves(*(_field(one, key) for one in (ours, theirs)), f"{path}.{key}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for own, other in zip(ours, theirs, strict=True):
            yield from _leaves(own, other, path)
    elif _are_events(ours) and _are_events(theirs):
        yield path, *([event["type"] for event in events] for events in (ours, theirs))
    else:
        yield path, ours, theirs


def _gist(message):
    """Return a message without the data that it prints, and without a list of errors that its causes repeat."""
    return _PRINTED_DATA.sub("", message.partition("\n")[0])


def _are_other_kinds(ours, theirs):
    return (ours.get("kind") == "Status") != (theirs.get("kind") == "Status")


def _are_events(value):
    return isinstance(value, list) and any(isinstance(one, dict) and one.keys() == {"type", "object"} for one in value)


def _field(obj, key):
    """Return a field. A list's revision is the whole store's, which other sequences advance too."""
    value = obj.get(key, _ABSENT)
    if key == "metadata" and "items" in obj and value.get("resourceVersion"):
        return {**value, "resourceVersion": "$VERSION"}
    return value


def _by_field(causes):
    distinct = {_text(cause): cause for cause in causes}
    return sorted(
        distinct.values(), key=lambda cause: (cause.get("field", ""), cause.get("reason", ""), cause.get("message", ""))
    )


def _by_manager(entries):
    """Index managedFields, whose order depends on the second in which each entry was written."""
    found = {}
    for entry in entries if isinstance(entries, list) else ():
        key = tuple(map(entry.get, ("manager", "operation", "apiVersion", "subresource")))
        found[(*key, "repeated") if key in found else key] = entry
    return found
