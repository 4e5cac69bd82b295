"""Which files make an authority, and which certificates prove an identity."""

import base64
import datetime as dt
import re
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.wire.grpc.framing import GrpcError
from sextant._shared.wire.http.messages import Peer, TLSIdentity
from sextant._systems.mesh.ca import storage
from sextant._systems.mesh.ca.authority import ROOT_SECONDS, Authority, AuthorityError
from sextant._systems.mesh.ca.identity import Authenticator, Identity
from sextant._systems.mesh.ca.issuer import SCHEMA, Issuer
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.xds.discovery_server import Caller
from sextant._systems.mesh.xds.messages import Node

NOW = 1.7e9
ROOT, OTHER = Authority.create("root", NOW), Authority.create("other", NOW)
ROOT_KEY = serialization.load_pem_private_key(ROOT.files["ca-key.pem"], None)
ROOT_NAME = x509.load_pem_x509_certificate(ROOT.files["ca-cert.pem"]).subject
LEAF = ROOT.issue(["a.test"], NOW)


def signed(builder):
    return builder.sign(ROOT_KEY, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def intermediate():
    own = x509.load_pem_x509_certificate(OTHER.files["ca-cert.pem"])
    validity = own.not_valid_before_utc, own.not_valid_after_utc
    return signed(x509.CertificateBuilder(ROOT_NAME, own.subject, own.public_key(), 1, *validity, list(own.extensions)))


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"root-cert.pem": OTHER.roots.encode()}, "does not lead"),
        ({"ca-cert.pem": LEAF.chain.encode(), "ca-key.pem": LEAF.key.encode()}, "not authorized to sign"),
        ({"ca-crl.pem": b"nonsense"}, "valid PEM"),
    ],
)
def test_files_whose_certificates_no_peer_would_accept_are_refused(files, reason):
    with pytest.raises(AuthorityError, match=reason):
        Authority(ROOT.files | files)


def test_an_intermediate_is_presented_though_the_chain_file_lacks_it():
    middle, root = intermediate(), ROOT.roots.encode()
    authority = Authority(OTHER.files | {"ca-cert.pem": middle, "cert-chain.pem": root, "root-cert.pem": root})
    assert authority.issue(["a.test"], NOW).chain.endswith(middle.decode())


def test_an_authority_that_has_expired_says_so_and_does_not_stop_configuration():
    with pytest.raises(AuthorityError, match="has expired at 2033"):
        ROOT.check_current(NOW + ROOT_SECONDS)
    assert Issuer(World(), ROOT, Authenticator()).secrets(Workload(is_authenticated=True), NOW + 2 * ROOT_SECONDS)


def test_revocations_go_to_proxies_with_the_roots():
    then = dt.datetime.fromtimestamp(NOW, dt.UTC)
    revoked = signed(x509.CertificateRevocationListBuilder(ROOT_NAME, then, then))
    issuer = Issuer(World(), Authority(ROOT.files | {"ca-crl.pem": revoked}), Authenticator())
    assert revoked in issuer.secrets(Workload(), NOW)["ROOTCA"].body


async def test_a_revoked_certificate_gets_no_new_one_and_loses_its_stream():
    name, then = "spiffe://cluster.local/ns/a/sa/b", dt.datetime.fromtimestamp(NOW, dt.UTC)
    leaves = [x509.load_pem_x509_certificate(ROOT.issue([name], NOW).chain.encode()) for _ in range(2)]
    bad, good = (
        Peer("in-process", True, TLSIdentity(uris=(name,), der=leaf.public_bytes(serialization.Encoding.DER)))
        for leaf in leaves
    )
    entries = [x509.RevokedCertificateBuilder(leaf.serial_number, then).build() for leaf in leaves]
    lists = [
        signed(x509.CertificateRevocationListBuilder(issuer, then, then).add_revoked_certificate(entry))
        for issuer, entry in ((x509.Name.from_rfc4514_string("O=other"), entries[1]), (ROOT_NAME, entries[0]))
    ]
    world, node = World(), Node("sidecar~10.0.0.1~p.a~a.svc.cluster.local")
    issuer = Issuer(world, Authority(ROOT.files | {"ca-crl.pem": b"".join(lists)}), Authenticator())
    control = PushController(world, issuer)
    with pytest.raises(GrpcError, match="revoked"):
        await issuer.create_certificate(b"", SimpleNamespace(peer=bad, metadata=()))
    with pytest.raises(GrpcError, match="revoked"):
        await control.identify(Caller(node, bad, ()))
    assert (await control.identify(Caller(node, good, ())))[1] == Identity("a", "b")
    ended = {bad: [], good: []}
    control.discovery.members[""] = [SimpleNamespace(peer=peer, end=ended[peer].append) for peer in ended]
    control.end_revoked_streams()
    assert (len(ended[bad]), ended[good]) == (1, [])


async def test_a_tls_secret_is_plugged_in_and_outlives_its_deletion(monkeypatch, tmp_path):
    files = {"tls.crt": intermediate(), "tls.key": OTHER.files["ca-key.pem"], "ca.crt": ROOT.roots.encode()}
    answers = [{"metadata": {"name": "cacerts"}, "data": {key: base64.b64encode(files[key]) for key in files}}, None]

    async def find(*_):
        return answers.pop(0)

    monkeypatch.setattr(storage, "find", find)
    authority = OTHER
    while answers:
        authority = await storage.load_authority(authority, tmp_path, object(), "istio-system")
        assert (authority.roots, list(tmp_path.iterdir())) == (ROOT.roots, [])


async def test_a_certificate_of_another_trust_domain_proves_nothing():
    peer = Peer("in-process", is_tls=True, identity=TLSIdentity(uris=("spiffe://partner/ns/a/sa/b",)))
    assert await Authenticator().identify(peer, (), ["cluster.local", "partner"]) == Identity("a", "b")
    with pytest.raises(GrpcError, match="UNAUTHENTICATED"):
        await Authenticator().identify(peer, (), ["cluster.local"])


async def test_a_key_whose_certificate_is_yet_to_come_is_not_overwritten(tmp_path):
    (tmp_path / "ca-key.pem").write_bytes(OTHER.files["ca-key.pem"])
    with pytest.raises(AuthorityError, match=r"needs ca-cert\.pem"):
        await storage.load_authority(ROOT, tmp_path, None, "istio-system")
    (tmp_path / "ca-cert.pem").write_bytes(OTHER.files["ca-cert.pem"])
    assert (await storage.load_authority(ROOT, tmp_path, None, "istio-system")).roots == OTHER.roots


async def test_a_first_start_that_was_cut_short_is_repeated(tmp_path):
    await storage.load_authority(OTHER, tmp_path, None, "istio-system")
    (tmp_path / "ca-cert.pem").rename(tmp_path / ".ca-cert.pending")
    assert (await storage.load_authority(ROOT, tmp_path, None, "istio-system")).roots == ROOT.roots


def test_certificates_outlast_a_clock_that_is_set_back():
    leaf = x509.load_pem_x509_certificate(LEAF.chain.encode())
    assert (leaf.not_valid_before_utc.timestamp(), leaf.not_valid_after_utc.timestamp()) == (NOW - 86400, NOW + 86400)
    issuer, workload = Issuer(World(), ROOT, Authenticator()), Workload(is_authenticated=True)
    first = issuer.secrets(workload, NOW)
    issuer.expire(NOW - 3600)
    assert issuer.secrets(workload, NOW - 3600) is first
    issuer.expire(NOW - 86400)
    assert issuer.secrets(workload, NOW - 86400) is not first


async def test_a_generated_root_is_extended_in_its_last_year(tmp_path):
    late = NOW + ROOT_SECONDS - 86400
    assert ROOT.renewed(NOW + ROOT_SECONDS / 2) is None
    assert Authority(ROOT.files, is_plugged_in=True).renewed(late) is None
    assert Authority(ROOT.files | {"root-cert.pem": ROOT.roots.encode()}).renewed(late) is None
    await storage.load_authority(ROOT, tmp_path, None, "istio-system")
    await storage.store_renewed(ROOT.renewed(late), tmp_path, None, "istio-system")
    stored = await storage.load_authority(OTHER, tmp_path, None, "istio-system")
    stored.check_current(late + ROOT_SECONDS - 1)
    root = x509.load_pem_x509_certificate(stored.roots.encode())
    x509.load_pem_x509_certificate(LEAF.chain.encode()).verify_directly_issued_by(root)


def presenting(chain):
    leaf = x509.load_pem_x509_certificate(chain.encode())
    identity = TLSIdentity(
        uris=("spiffe://cluster.local/ns/a/sa/b",), der=leaf.public_bytes(serialization.Encoding.DER)
    )
    return Peer("in-process", True, identity)


class TokenIsThePod(Authenticator):
    async def review(self, token):
        return Identity("a", "b", token.removeprefix("pod="))


async def signed_for(issuer, peer, token=None):
    key = ec.generate_private_key(ec.SECP256R1())
    csr = x509.CertificateSigningRequestBuilder(x509.Name([])).sign(key, hashes.SHA256())
    request = SCHEMA["Request"].encode({"csr": csr.public_bytes(serialization.Encoding.PEM).decode()})
    metadata = [("authorization", f"Bearer {token}")] if token else []
    call = SimpleNamespace(peer=peer, metadata=metadata, clock=SimpleNamespace(now=lambda: NOW))
    return SCHEMA["Response"].decode(await issuer.create_certificate(request, call))["cert_chain"][0]


@pytest.mark.parametrize("source", ["SDS", "CreateCertificate"])
async def test_a_pods_certificate_is_renewed_only_with_its_token(source):
    world = World()
    issuer = Issuer(world, ROOT, TokenIsThePod())
    if source == "SDS":
        secret = issuer.secrets(Workload(namespace="a", service_account="b", is_authenticated=True), NOW)["default"]
        stolen = presenting(re.search(rb"-----BEGIN CERT.*?END CERTIFICATE-----", secret.body, re.DOTALL)[0].decode())
    else:
        stolen = presenting(await signed_for(issuer, Peer("in-process", True), "pod=p"))
    with pytest.raises(GrpcError, match="token is required"):
        await signed_for(issuer, stolen)
    with pytest.raises(GrpcError, match="token is required"):
        await PushController(world, issuer).identify(
            Caller(Node("sidecar~10.0.0.1~p.a~a.svc.cluster.local"), stolen, ())
        )
    assert await signed_for(issuer, stolen, "pod=p")


async def test_a_machine_outside_the_cluster_renews_its_certificate_with_that():
    issuer = Issuer(World(), ROOT, TokenIsThePod())
    first = await signed_for(issuer, Peer("in-process", True), "pod=")
    second = await signed_for(issuer, presenting(first))
    assert await signed_for(issuer, presenting(second))
