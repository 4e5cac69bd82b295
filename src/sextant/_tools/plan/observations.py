"""What the copy's stand-ins find out, and no object of the copy shows."""

from collections import Counter
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.report import Unchecked


@dataclass(frozen=True, slots=True)
class NoScaleUp:
    """Why no node was added for a pod. With a ``doubt``, the real autoscaler may have a node for it."""

    reasons: tuple[str, ...] = ()
    doubt: str = ""


@dataclass(slots=True)
class Observations:
    """What the stand-ins have observed during a rehearsal.

    ``notes`` and ``not_checked`` pair a pod with what the report says of its workload.
    """

    added_nodes: Counter[ObjectRef] = field(default_factory=Counter)
    """By NodePool or node group."""
    no_scale_up: dict[ObjectRef, NoScaleUp] = field(default_factory=dict)
    """By pod."""
    notes: list[tuple[JSONObject, str]] = field(default_factory=list)
    not_checked: list[tuple[JSONObject, Unchecked]] = field(default_factory=list)
