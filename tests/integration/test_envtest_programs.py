"""The programs that envtest starts, and what they load while a suite waits for them."""

import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection

import pytest

from sextant._tools.testkit.envtest import etcd


@pytest.mark.parametrize(
    ("path", "status", "text"), [("/health", 200, b'{"health":"true"}'), ("/healthy", 501, b"the store is embedded")]
)
def test_etcd_answers_only_its_health_check(path, status, text):
    with (
        etcd._Server(("127.0.0.1", 0), etcd._Health) as server,
        closing(HTTPConnection(*server.server_address)) as client,
    ):
        client.request("GET", path)
        server.handle_request()
        response = client.getresponse()
        assert response.status == status
        assert text in response.read()


@pytest.mark.parametrize(
    ("module", "costly"),
    [
        ("sextant._tools.testkit.envtest.etcd", "http.server"),
        pytest.param("sextant._tools.testkit.report", "sextant._tools.diagnosis.rules", marks=pytest.mark.long),
    ],
)
def test_costly_modules_are_not_loaded(module, costly):
    loaded = subprocess.check_output([sys.executable, "-c", f"import sys, {module}; print(*sys.modules)"], text=True)
    assert {module, costly} & set(loaded.split()) == {module}
