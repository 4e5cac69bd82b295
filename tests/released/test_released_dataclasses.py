"""The released dataclasses that have a constructor of their own, for mypyc's sake, behave like any other.

CI runs this file in the compiled form too. ``released_names.py`` finds the classes that are no dataclass any more.
"""

import copy
import dataclasses
import pickle
from datetime import UTC

import pytest

from sextant.telemetry.processors.tail_sampling.decision_cache import CachedDecision, PendingTrace
from sextant.telemetry.processors.tail_sampling.fragments import Arrival, Fragment
from sextant.telemetry.processors.tail_sampling.trace import Trace
from sextant.telemetry.receivers.file_log.reader import Record
from sextant.telemetry.receivers.stanza.entry import Entry
from sextant.telemetry.receivers.stanza.splitter import Piece
from sextant.telemetry.receivers.stanza.syslog import Syslog

ENTRY = {"body": None, "attributes": {}, "resource": {}, "time": 0, "observed": 0, "severity": 0, "severity_text": ""}
SYSLOG = dict.fromkeys(["has_octet_counts", "may_lack_priority", "takes_rfc3339", "takes_fractions"], False)
# the class, its required fields, its defaults, and a change
MUTABLE = [
    (Fragment, {"head": b"h"}, {"scopes": []}, {"scopes": [(b"s", [b"a"])]}),
    (Arrival, {}, {"fragments": [], "span_count": 0, "size": 0, "has_root": False}, {"size": 3}),
    (PendingTrace, {"due": 1, "arrived_at": 2.5}, {"fragments": [], "span_count": 0, "size": 0}, {"due": 3}),
    (Entry, {}, {**ENTRY, "trace_id": b"", "span_id": b"", "flags": 0, "scope": ""}, {"attributes": {"a": [1]}}),
]
FROZEN = [
    (CachedDecision, {"is_sampled": True, "at": 2.5}, {"is_cached": False}, {"is_cached": True}),
    (Trace, {"id": b"i", "message": "m", "span_count": 1, "size": 2}, {}, {"size": 3}),
    (Piece, {"begin": 1, "end": 2, "next": 3}, {}, {"next": 4}),
    (Record, {"body": "b", "begin": 1, "next": 3}, {}, {"body": "c"}),
    (Syslog, {"protocol": "rfc5424", "zone": UTC}, SYSLOG, {"protocol": "none"}),
]


@pytest.mark.parametrize(("kind", "required", "defaults", "change"), MUTABLE + FROZEN)
def test_the_dataclass_protocol(kind, required, defaults, change):
    made, values = kind(**required), required | defaults
    assert [field.name for field in dataclasses.fields(made)] == list(values) == list(kind.__match_args__)
    assert dataclasses.asdict(made) == values
    assert made == kind(*values.values()) == kind(**values)
    assert repr(made) == f"{kind.__name__}({', '.join(f'{name}={value!r}' for name, value in values.items())})"
    changed = dataclasses.replace(made, **change)
    assert changed != made
    assert dataclasses.astuple(changed) == tuple((values | change).values())
    assert changed == copy.copy(changed) == copy.deepcopy(changed) == pickle.loads(pickle.dumps(changed))


@pytest.mark.parametrize(("kind", "required", "defaults", "change"), FROZEN)
def test_frozen_ones_are_hashed_by_value_and_refuse_changes(kind, required, defaults, change):
    assert len({kind(**required), kind(**required, **defaults), kind(**required | change)}) == 2
    with pytest.raises(dataclasses.FrozenInstanceError):
        setattr(kind(**required), *next(iter(change.items())))


def test_a_dialect_of_syslog_reads_messages():
    parts, time = Syslog("rfc5424", UTC).read("<34>1 1970-01-01T00:00:01Z host su - - - failed", 0)
    assert (parts["message"], time) == ("failed", 10**9)
