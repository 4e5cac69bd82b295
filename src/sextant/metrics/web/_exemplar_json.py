"""Turns packed exemplars into the data of ``/api/v1/query_exemplars``."""

from collections.abc import Iterable
from functools import cache

import numpy as np
import orjson

from sextant.foundation.jsonio import JSONObject
from sextant.metrics.tsdb._packed.exemplar_ring import exemplar_columns
from sextant.metrics.web.result_json import seconds, value_texts
from sextant.prometheus.model.labels import Labels


def exemplar_documents(found: Iterable[tuple[Labels, list[bytes]]]) -> list[JSONObject]:
    timestamp = cache(lambda time: orjson.Fragment(seconds(time)))
    documents = []
    for series, packed in found:
        label_sets, values, times = exemplar_columns(packed)
        exemplars = [
            {"labels": labels, "value": value, "timestamp": timestamp(time)}
            for labels, value, time in zip(label_sets, value_texts(np.array(values)), times, strict=True)
        ]
        documents.append({"seriesLabels": dict(series), "exemplars": exemplars})
    return documents
