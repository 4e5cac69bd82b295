"""Edits of the web configuration's TLS settings."""

from unittest.mock import AsyncMock, Mock

import pytest
import yaml

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._systems.prometheus.web.access import Access
from tests.support.certificates import Authority

pytestmark = pytest.mark.slow

SERVER = {"cert_file": "server.pem", "key_file": "server.key"}
OPTIONAL = SERVER | {"client_ca_file": "ca.pem", "client_auth_type": "VerifyClientCertIfGiven"}
REQUIRED = OPTIONAL | {"client_auth_type": "RequireAndVerifyClientCert"}


@pytest.mark.parametrize(
    ("first", "second", "status"),
    [
        (None, REQUIRED, 500),
        (None, SERVER, 200),
        (SERVER, None, 200),
    ],
)
async def test_turning_tls_on_or_off_fails_requests_or_is_warned_of_once(tmp_path, caplog, first, second, status):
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


async def test_new_connections_follow_the_file(tmp_path, serving):
    async def status(pair=None):
        http = HttpClient(url, first.client_tls(pair))
        try:
            return (await http.request("GET", "/-/ready")).status
        except TransportError:
            return "refused"
        finally:
            await http.close()

    def configure(tls):
        (tmp_path / "web.yml").write_text(yaml.dump({"tls_server_config": tls}))

    (tmp_path / "second").mkdir()
    first = Authority(tmp_path)
    second = Authority(tmp_path / "second", "second")
    clients = [None, first.issue("a"), second.issue("b")]
    configure(SERVER)
    async with serving(f"--web.config.file={tmp_path}/web.yml") as client:
        url = client.url.replace("http", "https")
        earlier = HttpClient(url, first.client_tls())
        assert (await earlier.request("GET", "/-/ready")).status == 200
        configure(REQUIRED)
        assert [await status(pair) for pair in clients] == ["refused", 200, "refused"]
        assert (await earlier.request("GET", "/-/ready")).status == 403
        await earlier.close()
        configure(REQUIRED | {"client_ca_file": second.ca_file})
        assert [await status(pair) for pair in clients] == ["refused", "refused", 200]
        configure(SERVER)
        assert await status() == 200
