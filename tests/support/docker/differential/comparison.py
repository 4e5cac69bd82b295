"""Finds the differences between two observations, and gives each a kind: the operation and the place in the reply."""

import json
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ABSENT = "<absent>"
ACCEPTED = [
    re.compile(line)
    for line in Path(__file__).with_name("accepted.txt").read_text(encoding="utf-8").splitlines()
    if line and not line.startswith("#")
]
OBJECT_NAME = re.compile(r"@@-[\w:]+|<id \d+>|(?<=Networks\.)(bridge|none)|\d+/(tcp|udp)")


@dataclass(frozen=True)
class Difference:
    kind: str
    theirs: Any
    ours: Any

    def __str__(self) -> str:
        theirs, ours = (json.dumps(value, ensure_ascii=False) for value in (self.theirs, self.ours))
        return f"{self.kind}: Docker {theirs}, Sextant {ours}"

    @property
    def is_accepted(self) -> bool:
        text = str(self)
        return any(pattern.match(text) for pattern in ACCEPTED)


def surplus(items: list, others: list) -> list:
    own, other = (Counter(json.dumps(item, sort_keys=True) for item in side) for side in (items, others))
    return [json.loads(text) for text in (own - other).elements()]


def differences(place: str, theirs: Any, ours: Any) -> Iterator[Difference]:
    if theirs == ours and json.dumps(theirs, sort_keys=True) == json.dumps(ours, sort_keys=True):
        return  # to Python, 1 equals 1.0 and true, but not to a typed client
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for key in sorted(theirs.keys() | ours.keys()):
            inner = OBJECT_NAME.sub("*", f"{place}.{key}")
            yield from differences(inner, theirs.get(key, ABSENT), ours.get(key, ABSENT))
    elif isinstance(theirs, list) and isinstance(ours, list):
        yield from list_differences(place, theirs, ours)
    else:
        yield Difference(place, theirs, ours)


def list_differences(place: str, theirs: list, ours: list) -> Iterator[Difference]:
    missing, extra = surplus(theirs, ours), surplus(ours, theirs)
    if not missing and not extra:
        yield Difference(f"{place} order", theirs, ours)
    elif len(missing) == len(extra) and isinstance(missing[0], dict):
        for pair in zip(theirs, ours, strict=True):
            yield from differences(place, *pair)
    else:  # item by item, so that an accepted one hides no other
        yield from (Difference(f"{place} lacks", item, ABSENT) for item in missing)
        yield from (Difference(f"{place} adds", ABSENT, item) for item in extra)
