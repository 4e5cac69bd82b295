"""Clients trust what Go's clients trust, on every Python."""

import os
import ssl
from contextlib import suppress

import pytest

from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryTLS
from sextant._shared.wire.tls import ClientTLS
from tests.support.certificates import Authority

MALFORMED = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


@pytest.fixture(params=["wire", "registry"])
def context(request):
    return ClientTLS().context if request.param == "wire" else RegistryTLS(RegistryHost("localhost")).context


@pytest.fixture(autouse=True)
def roots(tmp_path, monkeypatch):
    """An empty directory that replaces the machine's roots."""
    (directory := tmp_path / "roots").mkdir()
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "bundle.pem"))
    monkeypatch.setenv("SSL_CERT_DIR", f"{tmp_path / 'absent'}{os.pathsep}{directory}")
    return directory


def handshake(context, authority):
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(down, up, server_hostname="localhost")
    server = authority.server_tls().context().wrap_bio(up, down, server_side=True)
    for side in (client, server, client, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return client.version()


def test_an_unlisted_authority_is_refused(context, tmp_path):
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(context(), Authority(tmp_path))


def test_an_authority_whose_basic_constraints_are_not_critical_is_accepted(context, tmp_path, monkeypatch):
    def as_in_python_3_13(*arguments, create=ssl.create_default_context, **options):
        strict = create(*arguments, **options)
        strict.verify_flags |= ssl.VERIFY_X509_STRICT
        return strict

    monkeypatch.setattr(ssl, "create_default_context", as_in_python_3_13)
    authority = Authority(tmp_path, is_critical=False)
    (tmp_path / "bundle.pem").write_bytes(authority.cert)
    assert handshake(context(), authority) == "TLSv1.3"


def test_an_intermediate_authority_is_a_trust_anchor(context, tmp_path):
    intermediate = Authority(tmp_path, "issuing", parent=Authority(tmp_path, "root"))
    (tmp_path / "bundle.pem").write_bytes(intermediate.cert)
    assert handshake(context(), intermediate) == "TLSv1.3"


def test_every_file_of_a_directory_counts_and_junk_is_skipped(context, tmp_path, roots):
    authority = Authority(tmp_path)
    (roots / "nested").mkdir()
    (roots / "dangling").symlink_to("nowhere")
    (roots / "company.txt").write_bytes("# Société\n".encode() + MALFORMED + authority.cert.replace(b"\n", b"\r\n"))
    assert handshake(context(), authority) == "TLSv1.3"


def test_a_given_authority_replaces_the_roots_and_may_have_comments(tmp_path):
    given, system = (Authority(tmp_path, name) for name in ("given", "system"))
    (tmp_path / "bundle.pem").write_bytes(system.cert)
    context = ClientTLS(ca_data="# Société\n".encode() + given.cert).context()
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(context, system)
    given.write_server("server")
    assert handshake(context, given) == "TLSv1.3"
