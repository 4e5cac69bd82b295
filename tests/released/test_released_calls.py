"""Calls whose form differs between releases work in each form."""

import pytest

from sextant.cli.commands.store.printers import Output
from sextant.cli.commands.store.txn import txn_lines
from sextant.metrics.model import keyed
from sextant.metrics.model.storage import Refusal, Sample
from sextant.metrics.remote.fanout import FanoutStorage
from sextant.store.engine import RangeRequest, TxnRequest


def test_a_transactions_reply_is_formatted_with_or_without_its_request():
    put = {"succeeded": True, "responses": [{"response_put": {}}]}
    assert list(txn_lines(Output(), put)) == list(txn_lines(Output(), reply=put)) == ["SUCCESS", "", "OK"]
    request = TxnRequest(success=(RangeRequest(b"key", count_only=True),))
    counted = {"succeeded": True, "responses": [{"response_range": {"count": 3}}]}
    assert list(txn_lines(Output(), request, counted)) == ["SUCCESS", "", "3"]


def test_each_released_way_of_appending_reaches_a_storage_that_has_only_append():
    class Own:
        def append(self, samples):
            return [(sample, Refusal.TOO_OLD) for sample in samples if sample.time < 2]

    old, new = (Sample((("__name__", "up"),), time, 1.0) for time in (1, 2))
    batch, fanout = keyed.KeyedSamples.of([new, old]), FanoutStorage(Own())
    assert fanout.append_batch(batch).refusals == {1: Refusal.TOO_OLD}
    assert fanout.append([new, old]) == [(old, Refusal.TOO_OLD)]
    with pytest.deprecated_call():
        assert fanout.append_keyed(batch) == [(old, Refusal.TOO_OLD)]
    with pytest.deprecated_call():
        assert keyed.append_keyed(Own(), batch) == [(old, Refusal.TOO_OLD)]
