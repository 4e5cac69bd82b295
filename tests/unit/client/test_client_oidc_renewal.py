"""The renewal of an ``auth-provider: oidc``'s ID token, at a mock issuer."""

import asyncio
import base64
import json
import os
from pathlib import Path
from urllib.parse import parse_qsl

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.platform.processes import is_root
from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client.exec_plugin import ExecPluginError
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.messages import Response
from tests.unit.client.test_client_exec_plugin import Setup, setup  # noqa: F401 - a fixture

pytestmark = pytest.mark.slow


def token(expiry):
    return f"e30.{base64.urlsafe_b64encode(json.dumps({'exp': expiry}).encode()).decode().rstrip('=')}.e30"


OLD, NEW = token(1), token(1e10)


class Issuer:
    """Accepts the refresh token "first" once. It shares its address with a server that echoes bearer tokens."""

    def __init__(self):
        self.reply, self.valid, self.wants_form = {"id_token": NEW, "refresh_token": "second"}, "first", False
        self.endpoint = ""

    async def __call__(self, request):
        login = request.headers.get("authorization")
        if request.path == "/k8s/clusters/c-1/realm/.well-known/openid-configuration":
            return Response(200, [], json.dumps({"token_endpoint": self.endpoint}).encode())
        if request.path != "/k8s/clusters/c-1/token":
            return Response(200, [], json.dumps({"token": login.removeprefix("Bearer ")}).encode())
        expected = {"grant_type": "refresh_token", "refresh_token": self.valid}
        expected |= {"client_id": "cli", "client_secret": "a:b"} if self.wants_form else {}
        is_client = self.wants_form or login == basic_header("cli", "a%3Ab")
        if not is_client or dict(parse_qsl((await request.body(1000)).decode())) != expected:
            return Response(400, [], b'{"error": "invalid_grant"}')
        self.valid = None
        return Response(200, [], json.dumps(self.reply).encode())


@pytest.fixture(autouse=True)
def issuer(monkeypatch):
    monkeypatch.setattr(Setup, "serve", Issuer())
    return Setup.serve


@pytest.fixture
def site(issuer, setup):  # noqa: F811
    issuer.endpoint = f"{setup.cluster['server']}token"
    return setup


def configure(site, overrides=(), *, allow_exec=True):
    """Write the user into the second of two files."""
    first = site.folder / "clusters"
    kubeconfig.write(first, kubeconfig.Kubeconfig({"c": site.cluster}, {}, {"x": {"cluster": "c", "user": "u"}}, "x"))
    authority = kubeconfig.Kubeconfig(kubeconfig.load_file(first).clusters).client_config(cluster="c").ca_data
    settings = {
        "idp-issuer-url": f"{site.cluster['server']}realm/",
        "idp-certificate-authority-data": base64.b64encode(authority).decode(),
        "client-id": "cli",
        "client-secret": "a:b",
        "id-token": OLD,
        "refresh-token": "first",
    }
    user = {"auth-provider": {"name": "oidc", "config": settings | dict(overrides)}}
    kubeconfig.write(site.file, kubeconfig.Kubeconfig(users={"other": {"tokenFile": "relative"}, "u": user}))
    return kubeconfig.load_client_config([first, site.file], allow_exec=allow_exec)


async def bearer(client):
    return (await client.call("GET", "/api"))["token"]


@pytest.mark.parametrize("wants_form", [False, True])
async def test_clients_share_one_renewal_and_only_the_tokens_change(site, issuer, wants_form):
    config, issuer.wants_form = configure(site), wants_form
    before = site.file.read_text()
    assert await asyncio.gather(*(bearer(site.client(config)) for _ in range(2))) == [NEW, NEW]
    assert site.file.read_text() == before.replace(OLD, NEW).replace(": first", ": second")


async def test_a_running_client_renews_shortly_before_the_expiry(site):
    clock = VirtualClock()
    current = token(clock.now() + 15)
    client = site.client(configure(site, {"id-token": current}), clock)
    assert await bearer(client) == current
    await clock.advance(6)
    assert await bearer(client) == NEW


async def test_each_failure_names_its_cause(site, issuer):
    async def fails(config, message):
        with pytest.raises(ExecPluginError, match=message):
            await bearer(site.client(config))

    await fails(configure(site, {"refresh-token": ""}), "no refresh-token")
    await fails(configure(site, {"refresh-token": "spent"}), "no longer valid")
    await fails(configure(site, {"idp-certificate-authority-data": ""}), "certificate")
    await fails(configure(site, {"id-token": "x"}), "cannot renew")
    former, config = configure(site, {"client-id": "other"}), configure(site)
    await fails(former, "no longer has that user")
    del issuer.reply["id_token"]
    await fails(config, "no id_token")
    assert "refresh-token: second" in site.file.read_text()
    issuer.endpoint = issuer.endpoint.replace("https", "http")
    await fails(config, "no HTTPS URL")
    with pytest.raises(kubeconfig.KubeconfigError, match="expired"):
        configure(site, allow_exec=False)


@pytest.mark.root
@pytest.mark.skipif(not is_root(), reason="needs root")
async def test_a_renewal_under_sudo_leaves_the_files_to_their_owner(site):
    config = configure(site)
    os.chown(site.file, 1234, 5678)
    assert await bearer(site.client(config)) == NEW
    for file in (site.file, site.file.with_name(f".{site.file.name}.oidc-lock")):
        assert (file.stat().st_uid, file.stat().st_gid) == (1234, 5678)


async def test_the_file_is_written_in_place(site):
    config = configure(site)
    site.file.write_text(f"{site.file.read_text()}# {'comment ' * 20}")
    site.file.chmod(0o640)
    before = site.file.stat()
    assert await bearer(site.client(config)) == NEW
    assert (site.file.stat().st_ino, site.file.stat().st_mode) == (before.st_ino, before.st_mode)
    assert "comment" not in site.file.read_text()


async def test_a_read_only_file_keeps_a_valid_refresh_token(site, issuer, monkeypatch):
    config, open_ = configure(site), Path.open

    def read_only(path, mode="r", *rest, **options):
        if path == site.file and mode not in ("r", "rb"):
            raise OSError("Read-only file system")
        return open_(path, mode, *rest, **options)

    monkeypatch.setattr(Path, "open", read_only)
    with pytest.raises(ExecPluginError, match="Read-only"):
        await bearer(site.client(config))
    assert issuer.valid == "first"
