"""The append interfaces of 0.4.0 and earlier, on top of ``Appendable.append_batch``."""

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from sextant.metrics.model.keyed import Appendable, AppendOutcome, KeyedSamples, append_batch
from sextant.metrics.model.storage import Refusal, Sample
from sextant.metrics.tsdb import appender
from sextant.metrics.tsdb.writer import Writer
from sextant.prometheus._columns.columns import ExemplarColumns
from sextant.prometheus._columns.keys import encode_key
from sextant.prometheus.model.batch import Exemplar
from sextant.prometheus.model.labels import Labels


@runtime_checkable
class KeyedAppendable(Protocol):
    def append_keyed(self, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]: ...


@runtime_checkable
class BatchAppendable(Protocol):
    def append_batch(self, samples: KeyedSamples) -> AppendOutcome: ...


def append_keyed(storage: Appendable, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]:
    if not hasattr(storage, "append_batch") and isinstance(storage, KeyedAppendable):
        return storage.append_keyed(samples)
    return append_batch(storage, samples).refused(samples)


def append_keyed_method(self: Appendable, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]:
    return self.append_batch(samples).refused(samples)


def append(writer: Writer, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
    outcome = appender.append_batch(writer, KeyedSamples.of_objects(samples))
    return [(samples[place], reason) for place, reason in sorted(outcome.refusals.items())]


def add_exemplars(self: Writer, series: Labels, exemplars: Sequence[Exemplar]) -> None:
    self.add_exemplar_columns([encode_key(series)] * len(exemplars), ExemplarColumns.of({0: exemplars}))
