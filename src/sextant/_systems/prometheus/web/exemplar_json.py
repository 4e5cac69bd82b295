"""Turns packed exemplars into the data of ``/api/v1/query_exemplars``."""

from collections.abc import Iterable
from functools import cache

import msgspec
import numpy as np
import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.packed.exemplar_ring import exemplar_columns
from sextant._systems.prometheus.web.result_json import seconds, value_texts


class _Exemplar(msgspec.Struct, gc=False):
    labels: dict[str, str]
    value: str
    timestamp: msgspec.Raw


def exemplar_documents(found: Iterable[tuple[Labels, list[bytes]]]) -> list[JSONObject]:
    """Return a document for each series. Its exemplars are encoded at once, so that few objects exist at a time."""
    timestamp = cache(lambda time: msgspec.Raw(seconds(time)))
    documents = []
    for series, packed in found:
        label_sets, values, times = exemplar_columns(packed)
        exemplars = list(map(_Exemplar, label_sets, value_texts(np.array(values)), map(timestamp, times), strict=False))
        documents.append({"seriesLabels": dict(series), "exemplars": orjson.Fragment(msgspec.json.encode(exemplars))})
    return documents
