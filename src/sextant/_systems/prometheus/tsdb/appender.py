"""The appender for individual samples, used by rules, remote write and OTLP."""

from dataclasses import replace

import numpy as np

from sextant._systems.prometheus.model.keyed import AppendOutcome, KeyedSamples
from sextant._systems.prometheus.model.storage import Refusal
from sextant._systems.prometheus.tsdb.core.histogram_validation import is_valid
from sextant._systems.prometheus.tsdb.writer import Writer


def append_batch(writer: Writer, samples: KeyedSamples) -> AppendOutcome:
    """Append samples to the TSDB. This implements ``Appendable.append_batch``."""
    if samples.needs_validation:
        invalid = [place for place, histogram in samples.histograms.items() if not is_valid(histogram)]
        if invalid:
            return _append_except(writer, samples, invalid)
    refs = writer.register_keys(samples.keys, samples.labels_of, keeps_objects=samples.holds_labels)
    refusals = writer.add_samples(refs, samples.times, samples.values, samples.histograms)
    if not samples.exemplars:
        return AppendOutcome(refusals, samples.exemplars)
    keys = samples.encoded_labels(samples.exemplars.places.tolist())
    return replace(writer.add_exemplar_columns(keys, samples.exemplars), refusals=refusals)


def _append_except(writer: Writer, samples: KeyedSamples, invalid: list[int]) -> AppendOutcome:
    """Reject the histograms at the indexes ``invalid`` without creating their series, and append the rest."""
    writer.refused[Refusal.HISTOGRAM] += len(invalid)
    valid = np.delete(np.arange(len(samples.keys)), invalid)
    outcome = append_batch(writer, replace(samples.subset(valid), needs_validation=False))
    refusals = dict.fromkeys(invalid, Refusal.HISTOGRAM)
    refusals.update((valid.item(place), reason) for place, reason in outcome.refusals.items())
    late_exemplars = [valid.item(place) for place in outcome.late_exemplars]
    return AppendOutcome(refusals, outcome.new_exemplars.moved(valid), late_exemplars)
