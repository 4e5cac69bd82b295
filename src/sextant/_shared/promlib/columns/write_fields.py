"""The tags of remote write's fields, ``number << 3 | wire type``. ``promlib.prompb`` has the messages.

The module is compiled by mypyc, which makes its constants free for the decoder and the encoder.
"""

from typing import Final

V1_TIMESERIES: Final = 0x0A
V1_METADATA: Final = 0x1A
V2_SYMBOL: Final = 0x22
V2_TIMESERIES: Final = 0x2A

# TimeSeries
LABELS: Final = 0x0A
V2_LABEL_REF: Final = 0x08
SAMPLE: Final = 0x12
V1_EXEMPLAR: Final = 0x1A
V1_HISTOGRAM: Final = 0x22
V2_HISTOGRAM: Final = 0x1A
V2_EXEMPLAR: Final = 0x22
V2_METADATA: Final = 0x2A

SAMPLE_VALUE: Final = 0x09
SAMPLE_TIME: Final = 0x10
SAMPLE_START: Final = 0x18
EXEMPLAR_VALUE: Final = 0x11
EXEMPLAR_TIME: Final = 0x18
METADATA_TYPE: Final = 0x08
METADATA_HELP_REF: Final = 0x18
METADATA_UNIT_REF: Final = 0x20
SPAN_OFFSET: Final = 0x08
SPAN_LENGTH: Final = 0x10

# Histogram. A plural names the packed form of a repeated number.
COUNT_INT: Final = 0x08
COUNT_FLOAT: Final = 0x11
SUM: Final = 0x19
SCHEMA: Final = 0x20
ZERO_THRESHOLD: Final = 0x29
ZERO_COUNT_INT: Final = 0x30
ZERO_COUNT_FLOAT: Final = 0x39
NEGATIVE_SPAN: Final = 0x42
NEGATIVE_DELTA: Final = 0x48
NEGATIVE_DELTAS: Final = 0x4A
NEGATIVE_COUNT: Final = 0x51
NEGATIVE_COUNTS: Final = 0x52
POSITIVE_SPAN: Final = 0x5A
POSITIVE_DELTA: Final = 0x60
POSITIVE_DELTAS: Final = 0x62
POSITIVE_COUNT: Final = 0x69
POSITIVE_COUNTS: Final = 0x6A
RESET_HINT: Final = 0x70
HISTOGRAM_TIME: Final = 0x78
CUSTOM_VALUE: Final = 0x81
CUSTOM_VALUES: Final = 0x82
HISTOGRAM_START: Final = 0x88
