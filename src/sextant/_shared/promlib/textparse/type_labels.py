"""The ``type-and-unit-labels`` feature: adds a metric's type and unit as the labels ``__type__`` and ``__unit__``."""

from collections.abc import Mapping

from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.model.labels import NAME, Labels


def with_type_labels(labels: Labels, families: Mapping[str, Metadata]) -> Labels:
    values = dict(labels)
    base, _, suffix = values[NAME].rpartition("_")
    family = families.get(values[NAME])
    if family is None and suffix in ("total", "bucket", "sum", "count", "gsum", "gcount", "created", "info"):
        family = families.get(base)
    if family is not None and family.type != "unknown":
        values["__type__"] = family.type
    if family is not None and family.unit:
        values["__unit__"] = family.unit
    return tuple(sorted(values.items()))
