"""Calls whose form differs between releases work in each form."""

from sextant.cli.commands.store.printers import Output
from sextant.cli.commands.store.txn import txn_lines
from sextant.store.engine import RangeRequest, TxnRequest


def test_a_transactions_reply_is_formatted_with_or_without_its_request():
    put = {"succeeded": True, "responses": [{"response_put": {}}]}
    assert list(txn_lines(Output(), put)) == list(txn_lines(Output(), reply=put)) == ["SUCCESS", "", "OK"]
    request = TxnRequest(success=(RangeRequest(b"key", count_only=True),))
    counted = {"succeeded": True, "responses": [{"response_range": {"count": 3}}]}
    assert list(txn_lines(Output(), request, counted)) == ["SUCCESS", "", "3"]
