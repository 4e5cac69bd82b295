"""Series, and what a storage says of them in plain Python."""

import numpy as np

from sextant._shared.promlib.model.labels import Matcher, MatchOp, labels_of
from sextant._systems.prometheus.model.samples import is_absent, is_stale

START = 1_700_000_000_000


def layout(*instances, metric="requests_total"):
    return tuple(labels_of({"__name__": metric, "instance": name, "job": "web"}) for name in instances)


def named(name, **labels):
    found = [Matcher("__name__", MatchOp.EQUAL, name)]
    return [*found, *(Matcher(label, MatchOp.EQUAL, value) for label, value in labels.items())]


def samples(storage, matchers=(), start=0, end=1 << 60):
    """Return what the storage has, by series: a list of time and value."""
    found = {}
    for group in storage.select(matchers, start, end):
        assert (np.diff(group.times) > 0).all()
        times = group.times.tolist()
        for number, labels in enumerate(group.labels):
            assert labels not in found
            row, histograms = group.values[number], group.histograms.get(number, {})
            present = [histograms.get(at, value) for at, value in enumerate(row.tolist())]
            for at in np.flatnonzero(is_stale(row)).tolist():
                present[at] = "stale"
            is_there = ~is_absent(row)
            is_there[list(histograms)] = True
            found[labels] = [(times[at], present[at]) for at in np.flatnonzero(is_there).tolist()]
    return found
