"""Transactions that only put: decoded the short way, and to the same request."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.wire.proto.codec import ProtoError
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.decode import decode_txn
from sextant._systems.etcd.etcd_proto.messages import SCHEMA

pytestmark = pytest.mark.slow

TXN = SCHEMA["TxnRequest"]
puts = st.fixed_dictionaries({"key": st.binary(min_size=1, max_size=200), "value": st.binary(max_size=300)})
ranges = st.fixed_dictionaries({"key": st.binary(min_size=1, max_size=9)})
operations = st.one_of(
    puts.map(lambda fields: {"request_put": fields}),
    ranges.map(lambda fields: {"request_range": fields}),
    ranges.map(lambda fields: {"request_delete_range": fields}),
)


@given(st.lists(operations, max_size=5), st.lists(operations, max_size=2))
def test_both_ways_lead_to_one_request(success, failure):
    message = TXN.encode({"success": success, "failure": failure})
    assert decode_txn(message) == convert.txn_request(TXN.decode(message))


@given(st.binary(max_size=60))
def test_any_bytes_mean_the_same_or_nothing(message):
    try:
        wanted = convert.txn_request(TXN.decode(message))
    except ProtoError:
        with pytest.raises(ProtoError):
            decode_txn(message)
    else:
        assert decode_txn(message) == wanted
