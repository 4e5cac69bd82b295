"""The errors of building native histograms."""


class HistogramError(ValueError):
    """A message does not describe a valid native histogram."""


class BucketLimitError(HistogramError):
    """A native histogram has too many buckets even at the lowest resolution."""
