"""The appender for individual samples, used by rules, remote write and OTLP."""

from collections.abc import Sequence

from sextant.metrics.model.samples import ABSENT
from sextant.metrics.model.storage import Refusal, Sample
from sextant.metrics.tsdb.core.histogram_validation import is_valid
from sextant.metrics.tsdb.writer import Writer
from sextant.prometheus.model.histogram import Histogram


def append(writer: Writer, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
    """Validate and append samples to the TSDB, and return the rejected ones with the reason.

    This implements ``metrics.model.storage.Appendable``.
    """
    invalid = [
        (sample, Refusal.HISTOGRAM)
        for sample in samples
        if isinstance(sample.value, Histogram) and not is_valid(sample.value)
    ]
    if invalid:
        writer.refused[Refusal.HISTOGRAM] += len(invalid)
        invalid_ids = {id(sample) for sample, _ in invalid}
        return invalid + append(writer, [sample for sample in samples if id(sample) not in invalid_ids])
    if not samples:
        return []
    series_indexes = {labels: index for index, labels in enumerate(dict.fromkeys(sample.labels for sample in samples))}
    refs = writer.register(list(series_indexes))[[series_indexes[sample.labels] for sample in samples]]
    histograms = {index: sample.value for index, sample in enumerate(samples) if isinstance(sample.value, Histogram)}
    values = [ABSENT if isinstance(sample.value, Histogram) else sample.value for sample in samples]
    refusals = writer.add_samples(refs, [sample.time for sample in samples], values, histograms)
    for sample in samples:
        if sample.exemplars:
            writer.add_exemplars(sample.labels, sample.exemplars)
    return [(samples[index], reason) for index, reason in sorted(refusals.items())]
