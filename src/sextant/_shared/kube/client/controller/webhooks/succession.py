"""Compares the entries of a live admission configuration with a starting replica's own. No I/O."""

from collections.abc import Callable, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject

type Reads = Callable[[JSONObject, JSONObject], bool]
"""Whether the webhook of the second rule can be given the objects that the first rule sends."""


def kept_entries(live: Sequence[JSONObject], own: Sequence[JSONObject], reads: Reads) -> list[JSONObject]:
    """Return the entries that may stay in force while replicas of both releases get requests.

    An entry that this release lacks goes, unless the release has a new one for the same resource: the function may
    have been renamed, and the resource must not go unchecked.
    """
    by_path = {_path(entry): entry for entry in own}
    inherited = successors(live, own)
    newly_guarded = {_resource(entry) for entry in _absent(own, live)}
    kept = []
    for entry in live:
        if answering := by_path.get(inherited.get(_path(entry), _path(entry))):
            is_readable = reads(entry["rules"][0], answering["rules"][0])
            kept.append(entry if is_readable else entry | {"rules": answering["rules"]})
        elif _resource(entry) in newly_guarded:  # this replica answers 404, so the entry's failure policy applies
            kept += [entry, *(new for new in _absent(own, [*live, *kept]) if _resource(new) == _resource(entry))]
    return kept


def successors(live: Sequence[JSONObject], own: Sequence[JSONObject]) -> dict[str, str]:
    """Map the paths of renamed webhooks to their new ones.

    Webhooks count as renamed if, for one resource and the same operations, as many have come as have gone.
    """
    gone = _paths_by_subject(_absent(live, own))
    come = _paths_by_subject(_absent(own, live))
    found: dict[str, str] = {}
    for subject, paths in gone.items():
        if len(paths) == len(come.get(subject, ())):
            found.update(zip(paths, come[subject], strict=True))
    return found


def _absent(entries: Sequence[JSONObject], others: Sequence[JSONObject]) -> list[JSONObject]:
    """Return the ``entries`` whose paths none of the ``others`` has."""
    paths = set(map(_path, others))
    return [entry for entry in entries if _path(entry) not in paths]


def _paths_by_subject(entries: Sequence[JSONObject]) -> dict[tuple[str, ...], list[str]]:
    found: dict[tuple[str, ...], list[str]] = {}
    for entry in entries:
        operations = sorted(operation for rule in entry.get("rules") or () for operation in rule["operations"])
        found.setdefault((*_resource(entry), *operations), []).append(_path(entry))
    return found


def _path(entry: JSONObject) -> str:
    return str((entry["clientConfig"].get("service") or {}).get("path", ""))


def _resource(entry: JSONObject) -> tuple[str, ...]:
    return tuple(name for rule in entry.get("rules") or () for name in (*rule["apiGroups"], *rule["resources"]))
