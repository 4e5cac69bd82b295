"""The canonical form of a cluster's state: flat fields, without what depends on chance, time or the path taken."""

import base64
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.explore.records import Lifetime, ObjectId, Record

type Fields = dict[str, str]
type State = dict[ObjectId, list[Fields]]
"""Objects by canonical name. Those whose names were generated from the same prefix share an entry."""

_PLACEHOLDERS = (
    (re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:?\d\d)?"), "<time>"),
    (re.compile(r"kube-api-access-\w{5}"), "kube-api-access-*"),
)
_UID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_ALLOCATED_IP = re.compile(r"\b10(\.\d{1,3}){3}\b(?!/\d)")
_WORD = re.compile(r"[a-z0-9]+(?:-+[a-z0-9]+)*")
_INCIDENTAL = re.compile(
    r"""
      metadata\.(uid|name|namespace|managedFields|creationTimestamp)
    | (status|(.*\.)?metadata)\..*[gG]eneration | .*\.observedGeneration
    | .*([rR]esourceVersion|[nN]odePort)
    | metadata\.annotations\.deployment\.kubernetes\.io/.*
    | metadata\.annotations\.(volume\.kubernetes\.io/(storage-resizer|selected-node)|.*/pre-resize-capacity)
    | metadata\.labels\.(createdAt|modifiedAt)  # Helm's, in seconds: simultaneous clean runs can agree on them
    | status\.(allocatedResources|allocatedResourceStatuses|collisionCount)
    | metadata\.annotations\.kopf\.zalando\.org/(?!last-handled-configuration).* | status\.kopf
    | status\.conditions\[[^]]*\]\.(message|reason|last\w+Time)
    """,
    re.VERBOSE,
)


class Names:
    """Maps random names to patterns such as ``web-*``: those from generateName, and those that vary in clean runs."""

    def __init__(self, clean: Sequence[Record]) -> None:
        runs = [{lifetime.id.name for lifetime in run.lifetimes.values()} for run in clean]
        self._stable = set.intersection(*runs)
        self._words = set.intersection(*({word for name in run for word in re.split(r"[-.]", name)} for run in runs))
        self._patterns = {self._pattern(name) for run in runs for name in run - self._stable}

    def of(self, lifetime: Lifetime) -> ObjectId:
        name, prefix = lifetime.id.name, lifetime.generate_name
        if name not in self._stable and prefix and len(name) == len(prefix[:58]) + 5:
            name = self._pattern(prefix + "*") if self._pattern(name) in self._patterns else prefix + "*"
        return lifetime.id._replace(namespace=self._learned(lifetime.id.namespace), name=self._learned(name))

    def _learned(self, name: str) -> str:
        return self._pattern(name) if name not in self._stable and self._pattern(name) in self._patterns else name

    def _pattern(self, name: str) -> str:
        return re.sub(r"[^-.]+", lambda word: word[0] if word[0] in self._words else "*", name)


def canonical_state(record: Record, names: Names) -> State:
    """Return a run's end state. A UID becomes a reference, which tells a live object from a deleted namesake."""
    ids = {uid: names.of(lifetime) for uid, lifetime in record.lifetimes.items()}
    alive = {obj["metadata"]["uid"] for obj in record.objects}
    uids = {uid: f"<uid of {'' if uid in alive else 'deleted '}{id_}>" for uid, id_ in ids.items()}
    renamed = {lifetime.id.name: ids[uid].name for uid, lifetime in record.lifetimes.items()}

    def canonical(text: str) -> str:
        text = _WORD.sub(lambda word: renamed.get(word[0], word[0]), renamed.get(text, text))
        text = _UID.sub(lambda uid: uids.get(uid[0], uid[0]), text)
        for pattern, placeholder in _PLACEHOLDERS:
            text = pattern.sub(placeholder, text)
        return _ALLOCATED_IP.sub("<ip>", text)

    state: State = {}
    for obj in record.objects:
        if (essence := _essence(obj)) is not None:
            fields = {canonical(path): canonical(value) for path, value in _flatten(essence, "")}
            state.setdefault(ids[obj["metadata"]["uid"]], []).append(fields)
    return state


def _essence(obj: JSONObject) -> JSONObject | None:
    """Return the part of an object to compare, or None for a rollout's history."""
    match ObjectId.of(obj)[:2]:
        case ("apps", "ControllerRevision"):
            return None
        case ("apps", "ReplicaSet") if obj["metadata"].get("ownerReferences") and not obj["spec"].get("replicas"):
            return None
        case ("", "Pod"):
            return obj | {"spec": obj["spec"] | {"nodeName": None}, "status": {"phase": obj["status"].get("phase")}}
        case ("", "Node"):
            return obj | {"status": None}
        case ("", "Secret"):
            data = obj.get("data") or {}
            return obj | {"data": {key: base64.b64decode(value or "").decode("latin-1") for key, value in data.items()}}
        case ("apiextensions.k8s.io", _):
            return {"metadata": obj["metadata"]}
    return obj


def _flatten(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if value is None or _INCIDENTAL.fullmatch(path):
        return
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _flatten(member, f"{path}.{key}" if path else key)
    elif isinstance(value, list):
        is_set = path == "metadata.finalizers" or path.startswith("status.")
        for index, item in enumerate(sorted(value, key=str) if is_set else value):
            is_condition = path.endswith("conditions") and isinstance(item, dict)
            yield from _flatten(item, f"{path}[{item.get('type', index) if is_condition else index}]")
    else:
        yield path, value if isinstance(value, str) else json.dumps(value)
