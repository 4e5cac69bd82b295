"""Edits of the web configuration's TLS settings, which a running listener cannot follow."""

from unittest.mock import AsyncMock, Mock

import pytest
import yaml

from sextant.foundation.clock import SystemClock
from sextant.metrics.web.access import Access
from sextant.wire.http.messages import Response
from tests.support.certificates import Authority

SERVER = {"cert_file": "server.pem", "key_file": "server.key"}
OPTIONAL = SERVER | {"client_ca_file": "ca.pem", "client_auth_type": "VerifyClientCertIfGiven"}
REQUIRED = OPTIONAL | {"client_auth_type": "RequireAndVerifyClientCert"}


@pytest.mark.parametrize(
    ("first", "second", "status"),
    [
        (None, REQUIRED, 500),
        (SERVER, REQUIRED, 500),
        (OPTIONAL, REQUIRED, 500),
        (REQUIRED, REQUIRED | {"client_ca_file": "server.pem"}, 500),
        (REQUIRED, REQUIRED | {"min_version": "TLS13"}, 200),
        (REQUIRED, SERVER, 200),
        (SERVER, OPTIONAL, 200),
        (None, SERVER, 200),
        (SERVER, None, 200),
    ],
)
async def test_a_change_of_tls_fails_requests_or_is_warned_of_once(tmp_path, caplog, first, second, status):
    async def answer(tls, comment=""):
        file.write_text(yaml.dump({"tls_server_config": tls} if tls else {}) + comment)
        return (await access.guard(AsyncMock(return_value=Response(200, [])), SystemClock(), Mock())).status

    Authority(tmp_path)
    file = tmp_path / "web.yml"
    file.write_text(yaml.dump({"tls_server_config": first} if first else {}))
    access = Access(file)
    assert await answer(first) == 200
    assert [await answer(second, comment) for comment in ("", "", "# edited")] == [status] * 3
    assert await answer(first) == 200
    levels = [record.levelname for record in caplog.records if "restart the server" in record.getMessage()]
    assert levels == (["WARNING"] if status == 200 else ["ERROR"] * 3)
