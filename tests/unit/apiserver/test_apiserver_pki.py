"""The cluster's keys: modes, contents, renewal, damage."""

import ssl
from pathlib import Path

import pytest
from cryptography import x509

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.platform.files import is_private
from sextant._systems.kubernetes.apiserver.pki.certificates import (
    AUTHORITY_LIFETIME_SECONDS,
    LEAF_LIFETIME_SECONDS,
    load_pair,
)
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI, PairFiles


def certificate(files: PairFiles) -> x509.Certificate:
    return load_pair(files.certificate.read_bytes(), files.key.read_bytes()).certificate


@pytest.fixture
def clock() -> VirtualClock:
    return VirtualClock()


@pytest.fixture
def pki(tmp_path: Path, clock: VirtualClock) -> ClusterPKI:
    return ClusterPKI(tmp_path / "pki", clock)


def test_keys_are_private_and_stay_the_same(pki: ClusterPKI, tmp_path: Path, clock: VirtualClock):
    pki.ensure(["example.test"])
    directory = tmp_path / "pki"
    assert is_private(directory)
    keys = sorted(directory.glob("*.key"))
    assert {path.name for path in keys} >= {"ca.key", "sa.key", "apiserver.key", "admin.key"}
    assert all(map(is_private, keys))
    before = {path: path.read_bytes() for path in directory.iterdir()}
    ClusterPKI(directory, clock).ensure(["example.test"])
    assert {path: path.read_bytes() for path in directory.iterdir()} == before


def test_the_serving_certificate_has_every_name(pki: ClusterPKI):
    leaf = certificate(pki.server(["example.test", "192.0.2.7"]))
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert set(names.get_values_for_type(x509.DNSName)) == {
        "localhost",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
        "example.test",
    }
    addresses = {str(address) for address in names.get_values_for_type(x509.IPAddress)}
    assert addresses == {"127.0.0.1", "::1", "10.96.0.1", "192.0.2.7"}
    leaf.verify_directly_issued_by(pki.authority().certificate)


def test_client_certificates_name_user_and_groups(pki: ClusterPKI):
    assert certificate(pki.admin()).subject.rfc4514_string() == "CN=kubernetes-admin,O=system:masters"
    assert certificate(pki.scheduler()).subject.rfc4514_string() == "CN=system:kube-scheduler"
    assert certificate(pki.controller_manager()).subject.rfc4514_string() == "CN=system:kube-controller-manager"
    assert certificate(pki.node("n1", ["192.0.2.1"])).subject.rfc4514_string() == "CN=system:node:n1,O=system:nodes"


def test_openssl_accepts_what_was_written(pki: ClusterPKI):
    files = pki.server()
    context = ssl.create_default_context(cafile=str(pki.ca_file))
    context.load_cert_chain(files.certificate, files.key)


async def test_a_leaf_is_renewed_when_a_fifth_of_its_life_is_left(pki: ClusterPKI, clock: VirtualClock):
    first = certificate(pki.admin()).serial_number
    await clock.advance(LEAF_LIFETIME_SECONDS * 0.7)
    assert certificate(pki.admin()).serial_number == first
    await clock.advance(LEAF_LIFETIME_SECONDS * 0.2)
    assert certificate(pki.admin()).serial_number != first


def test_new_names_make_a_new_certificate(pki: ClusterPKI):
    first = certificate(pki.server(["a.test"])).serial_number
    assert certificate(pki.server(["a.test"])).serial_number == first
    assert certificate(pki.server(["b.test"])).serial_number != first


async def test_an_old_authority_is_renewed_and_its_leaves_still_verify(tmp_path: Path, clock: VirtualClock):
    old = ClusterPKI(tmp_path, clock)
    old_ca = old.authority().certificate
    old_admin = certificate(old.admin())
    await clock.advance(AUTHORITY_LIFETIME_SECONDS - 30 * 86400)
    renewed = ClusterPKI(tmp_path, clock)
    assert renewed.authority().certificate != old_ca
    bundle = x509.load_pem_x509_certificates(renewed.ca_bundle())
    assert bundle == [renewed.authority().certificate, old_ca]
    old_admin.verify_directly_issued_by(bundle[1])
    certificate(renewed.admin()).verify_directly_issued_by(bundle[0])


async def test_a_crash_in_the_middle_of_a_renewal_is_repaired(tmp_path: Path, clock: VirtualClock):
    old_key = (ClusterPKI(tmp_path, clock).ca_bundle(), (tmp_path / "ca.key").read_bytes())[1]
    await clock.advance(AUTHORITY_LIFETIME_SECONDS - 30 * 86400)
    ClusterPKI(tmp_path, clock).authority()
    (tmp_path / "ca.key").write_bytes(old_key)  # as if the power had gone before the new key was written
    pki = ClusterPKI(tmp_path, clock)
    certificate(pki.admin()).verify_directly_issued_by(pki.authority().certificate)


def test_a_damaged_leaf_is_made_anew_but_a_damaged_authority_is_an_error(pki: ClusterPKI, tmp_path: Path, clock):
    files = pki.admin()
    files.key.write_bytes(b"garbage")
    assert certificate(pki.admin()).subject.rfc4514_string().startswith("CN=kubernetes-admin")
    pki.ca_key_file.write_bytes(b"garbage")
    with pytest.raises(ValueError):
        ClusterPKI(tmp_path / "pki", clock).authority()


@pytest.mark.parametrize("name", ["", "../x", ".hidden", "a/b"])
def test_a_file_name_cannot_leave_the_directory(pki: ClusterPKI, name: str):
    with pytest.raises(ValueError, match="cannot name a file of keys"):
        pki.client(name, "someone")
