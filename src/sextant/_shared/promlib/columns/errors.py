"""The errors of decoding into columns."""


class HistogramError(ValueError):
    """A message does not describe a valid native histogram."""


class BucketLimitError(HistogramError):
    """A native histogram has too many buckets even at the lowest resolution."""


class ExpansionError(ValueError):
    """A request repeats long labels or symbols so often that it would take too much memory."""
