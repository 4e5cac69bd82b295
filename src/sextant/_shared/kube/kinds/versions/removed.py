"""The resources that an older version serves by default and the newest lacks.

These are flow control's v1beta3. It has the fields of v1, and so shares its schemas and protobuf messages.
"""

from dataclasses import replace

from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._shared.kube.kinds.traits import FLOWCONTROL

_BETA = "v1beta3"
_REMOVED_IN = "1.32"


def removed_resources(version: str) -> dict[Resource, str]:
    """Return those that ``version`` still serves, each with its deprecation warning."""
    return {
        _as_beta(stable): (
            f"{FLOWCONTROL}/{_BETA} {stable.kind} is deprecated in v1.29+, unavailable in v{_REMOVED_IN}+; "
            f"use {stable.api_version} {stable.kind}"
        )
        for stable in catalog().resources()
        if stable.group == FLOWCONTROL and version < _REMOVED_IN
    }


def _as_beta(stable: Resource) -> Resource:
    subresources = tuple(replace(entry, version=_BETA) for entry in stable.subresources)
    return replace(stable, version=_BETA, subresources=subresources, storage=False)
