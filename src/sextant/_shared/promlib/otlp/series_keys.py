"""The series keys (see ``columns.keys``) of a stream."""

import math
from typing import final

from librt.strings import BytesWriter, read_f64_le

from sextant._shared.foundation.formats.go.floats import format_float
from sextant._shared.promlib.columns.keys import write_label
from sextant._shared.promlib.model.labels import NAME


def key_of(labels: dict[str, str]) -> bytes:
    out = BytesWriter()
    for name in sorted(labels):
        value = labels[name]
        if value:
            write_label(out, name.encode(), value.encode())
    return out.getvalue()


@final
class Bounds:
    """The labels ``le`` of a histogram's buckets, or ``quantile`` of a summary, for the packed doubles ``packed``."""

    def __init__(self, packed: bytes, name: str) -> None:
        self.packed = packed
        self.name = name
        self.values = [read_f64_le(packed, at) for at in range(0, len(packed), 8)]
        if name == "le":  # +Inf comes once, and last
            self.values = [value for value in self.values if value != math.inf]
            self.values.append(math.inf)
        self.labels = [key_of({name: format_float(value)}) for value in self.values]


@final
class ClassicKeys:
    """The keys of a classic histogram or a summary: ``_sum``, ``_count``, and one for each of its ``bounds``."""

    def __init__(self, labels: dict[str, str], name: str, bounds: Bounds) -> None:
        # The keys differ in two labels. The others are encoded once, in the pieces around these two.
        first = BytesWriter()
        middle = BytesWriter()
        own_bound = BytesWriter()
        last = BytesWriter()
        for label in sorted(labels):
            if label == NAME or not labels[label]:
                continue
            if label < bounds.name:
                piece = first if label < NAME else middle
            else:
                piece = own_bound if label == bounds.name else last
            write_label(piece, label.encode(), labels[label].encode())
        before_name = first.getvalue()
        after_bound = last.getvalue()
        after_name = middle.getvalue() + own_bound.getvalue() + after_bound
        suffix = "_bucket" if bounds.name == "le" else ""
        before_bound = before_name + key_of({NAME: name + suffix}) + middle.getvalue()

        self.bounds = bounds
        self.native = before_name + key_of({NAME: name}) + after_name
        self.sum = before_name + key_of({NAME: name + "_sum"}) + after_name
        self.count = before_name + key_of({NAME: name + "_count"}) + after_name
        self.by_bound = [before_bound + bound + after_bound for bound in bounds.labels]
