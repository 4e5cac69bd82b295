"""Decides how a starting replica answers the admission webhooks of another release. No I/O.

Those stay in force until the rollout has ended, since the replica may crash and leave the old ones to go on.
"""

from collections.abc import Mapping, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject


def validating_stand_ins(live: Sequence[JSONObject], own: Sequence[JSONObject]) -> dict[str, list[str]]:
    """Map each path that this release lacks to all its own for the same resource: any may have taken over the check."""
    return {_path(entry): _paths_for(entry, own) for entry in _absent(live, own)}


def mutating_stand_ins(live: Sequence[JSONObject], own: Sequence[JSONObject]) -> dict[str, list[str]]:
    """Map each path that this release lacks to that of its renamed webhook, or to none if the webhook was removed.

    Webhooks count as renamed if, for one resource, as many have come as have gone. With another number their paths are
    left out, and the failure policy applies: a mutation must be neither skipped nor repeated.
    """
    gone = _absent(live, own)
    come = _absent(own, live)
    found: dict[str, list[str]] = {}
    for entry in gone:
        old_paths = _paths_for(entry, gone)
        new_paths = _paths_for(entry, come)
        if not new_paths:
            found[_path(entry)] = []
        elif len(new_paths) == len(old_paths):
            found[_path(entry)] = [new_paths[old_paths.index(_path(entry))]]
    return found


def in_known_versions(entry: JSONObject, own: Sequence[JSONObject], known: Mapping[str, set[str]]) -> JSONObject:
    """Return a live entry that goes on matching when the versions that are not ``known`` are withdrawn.

    ``known`` has this release's versions by the name of their CRD. The entry gets all of them, since some may not be
    published yet, and a rule for only such a version matches no request.
    """
    if not _paths_for(entry, own):
        return entry
    [rule] = entry["rules"]
    versions = known.get(f"{rule['resources'][0]}.{rule['apiGroups'][0]}")
    if versions is None or set(rule["apiVersions"]) <= {*versions, "*"}:
        return entry
    return entry | {"rules": [rule | {"apiVersions": sorted(versions)}]}


def _absent(entries: Sequence[JSONObject], others: Sequence[JSONObject]) -> list[JSONObject]:
    """Return the ``entries`` whose paths none of the ``others`` has."""
    paths = set(map(_path, others))
    return [entry for entry in entries if _path(entry) not in paths]


def _paths_for(entry: JSONObject, candidates: Sequence[JSONObject]) -> list[str]:
    """Return the paths of the ``candidates`` that are for the same resource as ``entry``."""
    return [_path(candidate) for candidate in candidates if _resource(candidate) == _resource(entry)]


def _path(entry: JSONObject) -> str:
    return str((entry["clientConfig"].get("service") or {}).get("path", ""))


def _resource(entry: JSONObject) -> tuple[str, ...]:
    return tuple(name for rule in entry.get("rules") or () for name in (*rule["apiGroups"], *rule["resources"]))
