"""The results of a recording rule in columnar form, so that an evaluation does no work on unchanged labels."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.keyed import Appendable, KeyedSamples, local_key
from sextant._systems.prometheus.model.label_keys import recorded
from sextant._systems.prometheus.model.storage import Refusal, Sample


@dataclass(frozen=True, slots=True)
class RecordedSeries:
    """The series that a rule writes for the series ``inputs`` of its query's result. Nothing in it may be changed."""

    inputs: list[Labels] = field(default_factory=list)
    keys: list[bytes] = field(default_factory=list)
    """The key of the written series for each input."""
    by_key: dict[bytes, Labels] = field(default_factory=dict)
    written: set[Labels] = field(default_factory=set)

    def updated(self, inputs: list[Labels], rule_labels: Mapping[str, str]) -> RecordedSeries:
        """Return the series for the next result. ``rule_labels`` has the rule's name too, and must stay the same."""
        if inputs == self.inputs:
            return self
        known, keys, by_key = dict(zip(self.inputs, self.keys, strict=True)), [], {}
        own_names = frozenset(rule_labels)
        own_pairs = tuple(pair for pair in rule_labels.items() if pair[1])
        for labels in inputs:
            if known and (key := known.get(labels)):
                by_key[key] = self.by_key[key]
            else:
                output = recorded(labels, own_names, own_pairs)
                key = local_key(output)
                by_key[key] = output
            keys.append(key)
        return RecordedSeries(inputs, keys, by_key, set(by_key.values()))


@dataclass(frozen=True, slots=True)
class RecordedSamples:
    """A value for each series of a recording rule, at one time in milliseconds."""

    series: RecordedSeries
    time: int
    values: Sequence[float | Histogram]

    def __len__(self) -> int:
        return len(self.values)

    def decoded(self) -> list[Sample]:
        pairs = zip(self.series.keys, self.values, strict=True)
        return [Sample(self.series.by_key[key], self.time, value) for key, value in pairs]

    def append_to(self, storage: Appendable) -> list[tuple[Sample, Refusal]]:
        """Append the samples as ``Appendable.append`` does."""
        if set(map(type, self.values)) != {float}:
            return storage.append(self.decoded())
        times, values = np.full(len(self), self.time), np.array(self.values, np.float64)
        keyed = KeyedSamples(self.series.keys, times, values, self.series.by_key.__getitem__, holds_labels=True)
        return storage.append_batch(keyed).refused(keyed)
