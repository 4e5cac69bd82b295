"""Issues workload certificates, through SDS and through Istio's certificate signing API."""

from hashlib import sha256
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from sextant._shared.wire.grpc.calls import UnaryCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.messages import Peer
from sextant._shared.wire.proto.codec import ProtoError, Schema
from sextant._systems.mesh.ca.authority import DAY, Authority, AuthorityError
from sextant._systems.mesh.ca.identity import Authenticator
from sextant._systems.mesh.generate.secrets import authority_secret, certificate_secret
from sextant._systems.mesh.generate.tls import OWN_CERTIFICATE, ROOT_CERTIFICATE
from sextant._systems.mesh.model import peers
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.resources import Resource

CREATE_CERTIFICATE: Final = "/istio.v1.auth.IstioCertificateService/CreateCertificate"
SCHEMA: Final = Schema("""
Request: 1 csr string, 3 validity_duration int64
Response: 1 cert_chain *string
""")
REMEMBERED_REQUESTS: Final = 100_000


class Issuer:
    """Issues workload certificates that last ``lifetime`` seconds and are rotated after half of that."""

    def __init__(self, world: World, authority: Authority, authenticator: Authenticator, lifetime: float = DAY) -> None:
        self.authority = authority
        self.authenticator = authenticator
        self.lifetime = lifetime
        self._world = world
        self._issued: dict[tuple[str, str], tuple[float, Authority, dict[str, Resource]]] = {}
        self._requests: dict[bytes, None] = {}

    def secrets(self, workload: Workload, now: float) -> dict[str, Resource]:
        """Return the SDS secrets ``default`` and ``ROOTCA``.

        The certificate names the workload for its peers' metrics. An anonymous proxy gets an untrusted certificate, so
        it can start.
        """
        name = (
            self._world.settings.spiffe_id(workload.namespace, workload.service_account)
            if workload.is_authenticated
            else ""
        )
        key = name, workload.peer.text if name else ""
        if key not in self._issued:
            signer = self.authority if name else Authority.create("anonymous", now)
            pair = signer.issue([name or "anonymous.invalid"], now, self.lifetime, peer=key[1])
            own = certificate_secret(OWN_CERTIFICATE, *pair)
            roots = authority_secret(ROOT_CERTIFICATE, self.authority.roots, self.authority.revoked)
            secrets = {OWN_CERTIFICATE: own, ROOT_CERTIFICATE: roots}
            self._issued[key] = now + self.lifetime / 2, self.authority, secrets
        return self._issued[key][2]

    def expire(self, now: float) -> None:
        """Drop cached certificates that are due for rotation, predate a clock set back, or are of a previous CA."""
        due = [
            name
            for name, (end, signer, _) in self._issued.items()
            if not end - self.lifetime < now < end or signer is not self.authority
        ]
        for name in due:
            del self._issued[name]

    def check_not_revoked(self, peer: Peer) -> None:
        """Raise ``GrpcError`` if the caller presented a revoked certificate, whatever other credentials it has."""
        if peer.identity is not None and self.authority.is_revoked(peer.identity.der):
            raise GrpcError(Status.UNAUTHENTICATED, "the client certificate is revoked")

    async def create_certificate(self, message: bytes, call: UnaryCall) -> bytes:
        """Handle Istio's CreateCertificate RPC: authenticate the caller and sign its CSR for its own identity.

        A CSR that was already signed is rejected.
        """
        self.check_not_revoked(call.peer)
        identity = await self.authenticator.identify(call.peer, call.metadata, self._world.settings.trust_domains)
        if identity is None:
            raise GrpcError(Status.UNAUTHENTICATED, "request authenticate failure")
        name = self._world.settings.spiffe_id(identity.namespace, identity.account)
        # The metadata marks the certificate as a pod's, which cannot be renewed without the pod's token.
        peer = peers.Peer("", identity.namespace, "", "", "", "").text if identity.pod else ""
        try:
            fields = SCHEMA["Request"].decode(message)
            request = x509.load_pem_x509_csr(fields.get("csr", "").encode())
            seconds = max(fields.get("validity_duration", 0), 0) or self.lifetime
            chain = self.authority.sign(request, name, call.clock.now(), seconds, peer=peer)
        except (ProtoError, ValueError, UnsupportedAlgorithm, AuthorityError) as error:
            raise GrpcError(Status.INVALID_ARGUMENT, f"CSR signing error ({error})") from error
        digest = sha256(request.tbs_certrequest_bytes).digest()
        if digest in self._requests:
            raise GrpcError(Status.ALREADY_EXISTS, "this request has been signed before; make one with a new key")
        self._requests[digest] = None
        if len(self._requests) > REMEMBERED_REQUESTS:
            del self._requests[next(iter(self._requests))]
        return SCHEMA["Response"].encode({"cert_chain": chain})
