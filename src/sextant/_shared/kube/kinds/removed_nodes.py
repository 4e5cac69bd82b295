"""The record of removed nodes, which revokes their certificates. See docs/format/machines.md.

Removing a node gives its name a new, higher epoch. Certificates that are issued for that name afterwards carry the
epoch as a group, and the API server refuses those with a lower one or none. No clocks are compared.
A join under a name that no Node has raises its epoch by one, so that only the last to ask for a name holds it.
"""

import re
from collections.abc import Iterable
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject

NAMESPACE: Final = "kube-system"
CONFIG_MAP: Final = "sextant-removed-nodes.v1"
USER_PREFIX: Final = "system:node:"
_GROUP_PREFIX: Final = "sextant:node-epoch:"
_NUMBER: Final = re.compile(r"[0-9]{1,18}")
LEAST_REMOVAL_EPOCH: Final = 10**9
"""A removal's epoch is at least the Unix time. A lower one only counts joins."""
DAMAGED: Final = 10**18
"""Stands for an entry that is not a number. No certificate has this epoch, so all of that name are refused."""


def recorded_epochs(config_map: JSONObject | None) -> dict[str, int]:
    """Return the epoch of each node name that has joined or was removed."""
    data = (config_map or {}).get("data") or {}
    return {name: int(text) if _NUMBER.fullmatch(text) else DAMAGED for name, text in data.items()}


def epoch_in(groups: Iterable[str]) -> int:
    """Return the epoch of a certificate with these groups; 0 if it has none."""
    texts = (group.removeprefix(_GROUP_PREFIX) for group in groups if group.startswith(_GROUP_PREFIX))
    return max((int(text) for text in texts if _NUMBER.fullmatch(text)), default=0)


def epoch_groups(epoch: int) -> tuple[str, ...]:
    """Return the groups that a node's certificate needs, besides system:nodes, to have this epoch."""
    return (f"{_GROUP_PREFIX}{epoch}",) if epoch else ()
