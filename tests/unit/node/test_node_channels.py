"""The subprotocols of exec and attach: what each client reads and writes."""

import base64

import pytest

from sextant._shared.cri.channels import CHANNEL_PROTOCOLS, Subprotocol

SUCCESS = b'\x03{"metadata":{},"status":"Success"}'
FAILURE = b'\x03{"status":"Failure","message":"command terminated with non-zero exit code: exit status 3"}'


@pytest.mark.parametrize("protocol", ["channel.k8s.io", ""])
def test_the_oldest_form_has_text_for_errors(protocol: str) -> None:
    dialect = Subprotocol(protocol)
    assert dialect.runtime_protocol == "v4.channel.k8s.io"
    assert dialect.to_client(b"\x01out") == b"\x01out"
    assert dialect.to_client(SUCCESS) is None
    assert dialect.to_client(FAILURE) == b"\x03command terminated with non-zero exit code: exit status 3"
    assert dialect.to_client(b"\x03no JSON") == b"\x03no JSON"
    assert dialect.to_runtime(b"\x00in") == b"\x00in"


@pytest.mark.parametrize("protocol", ["base64.channel.k8s.io", "v4.base64.channel.k8s.io"])
def test_text_clients(protocol: str) -> None:
    dialect = Subprotocol(protocol)
    assert dialect.to_client(b"\x01\xff\x00") == "1" + base64.b64encode(b"\xff\x00").decode()
    assert dialect.to_runtime("0" + base64.b64encode(b"\xffin").decode()) == b"\x00\xffin"
    assert dialect.to_runtime("x!") == dialect.to_runtime("0!!") == b""


def test_newer_ones_are_passed_on() -> None:
    assert CHANNEL_PROTOCOLS[0] == Subprotocol("v5.channel.k8s.io").runtime_protocol
    assert Subprotocol("v4.channel.k8s.io").to_client(SUCCESS) == SUCCESS
    assert Subprotocol("v5.channel.k8s.io").to_runtime(b"\xff\x00") == b"\xff\x00"
