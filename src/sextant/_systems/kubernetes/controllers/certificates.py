"""The CSR signing controller for the built-in signers.

A request that violates its signer's rules is marked as failed in its status. Upstream counterpart:
``pkg/controller/certificates/signer``.
"""

import base64
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from sextant._shared.foundation.clock import real_time
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner, TerminalError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CERTIFICATESIGNINGREQUESTS, CONFIGMAPS, NODES
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds import removed_nodes
from sextant._shared.kube.kinds.machine_keys import TOKEN_GROUP, is_from_machine_of
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.node_names import (
    NameRefusedError,
    give_out,
    name_in_use,
    node_name,
    take_back,
)

type Check = Callable[[x509.CertificateSigningRequest, set[str]], str]

LONGEST_SECONDS = 365 * 86400
SHORTEST_SECONDS = 600
# Clocks differ a little: a fresh certificate must be valid on every machine.
BACKDATE = timedelta(minutes=5)

_SIGNATURE, _ENCIPHERMENT = "digital signature", "key encipherment"
_EXTENDED = {"client auth": ExtendedKeyUsageOID.CLIENT_AUTH, "server auth": ExtendedKeyUsageOID.SERVER_AUTH}


@dataclass(frozen=True, slots=True)
class Authority:
    """The signing CA. It is reloaded for each certificate, because its files may have been renewed."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey

    @classmethod
    def read(cls, certificate_file: str, key_file: str) -> Authority:
        """Load the CA, using the first certificate of a bundle.

        Raises:
            TerminalError: the files do not hold a matching certificate and key.

        """
        try:
            key = serialization.load_pem_private_key(Path(key_file).read_bytes(), None)
            certificate = x509.load_pem_x509_certificates(Path(certificate_file).read_bytes())[0]
        except (OSError, ValueError) as exc:
            raise TerminalError(f"nothing can be signed with {certificate_file} and {key_file}: {exc}") from exc
        if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
            raise TerminalError(f"{key_file}: expected an RSA or elliptic-curve key, got {type(key).__name__}")
        return cls(certificate, key)


class CertificateSigner:
    """Signs approved CertificateSigningRequests. Does nothing if no CA files are configured."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock, self._config = context.client, context.clock, context.config
        requests = context.informers.informer(CERTIFICATESIGNINGREQUESTS)
        self._requests = requests.store
        self.runner = Runner("certificate-signer", self.sync, context.clock)
        self.runner.watch(requests)
        self._node_lister = context.informers.client  # the signer's own account may not read Nodes

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        request = self._requests.get(key)
        if request is None or not self._config.signing_key_file or not is_due(request):
            return None
        if _is_from_join_token(request):  # signing a stale copy again would revoke the certificate that it has got
            request = await find(self._client, CERTIFICATESIGNINGREQUESTS, key)
            if request is None or not is_due(request):
                return None
        try:
            outcome = await self._issue(request)
        except NameRefusedError as error:
            outcome = self._failure(request, str(error))
        status = {**request["status"], **outcome}
        await self._client.update_status(CERTIFICATESIGNINGREQUESTS, {**request, "status": status})
        return None

    async def _issue(self, request: JSONObject) -> JSONObject:
        """Return the fields of the status that hold the certificate, or the reason why there is none."""
        spec = request["spec"]
        wanted, usages = read_request(spec["request"]), set(spec.get("usages") or ())
        if refusal := SIGNERS[spec["signerName"]](wanted, usages):
            return self._failure(request, refusal)
        authority = Authority.read(self._config.signing_certificate_file, self._config.signing_key_file)
        groups = removed_nodes.epoch_groups(await self._node_epoch(request, wanted))
        now = real_time(self._clock).now()
        pem = sign(authority, wanted, usages, spec.get("expirationSeconds"), now, groups=groups)
        return {"certificate": base64.b64encode(pem).decode()}

    def _failure(self, request: JSONObject, message: str) -> JSONObject:
        found = conditions.make("Failed", "True", "SignerValidationFailure", message, self._clock.now())
        found["lastUpdateTime"] = rfc3339(self._clock.now())
        return {"conditions": [*request["status"]["conditions"], found]}

    async def _node_epoch(self, request: JSONObject, wanted: x509.CertificateSigningRequest) -> int:
        """Return the epoch for a kubelet's client certificate, and 0 for any other.

        A renewal keeps the requester's, so a request from just before a removal yields a revoked certificate.
        """
        spec = request["spec"]
        if SIGNERS[spec["signerName"]] is not check_kubelet_client:
            return 0
        if spec.get("username", "").startswith(removed_nodes.USER_PREFIX):
            return removed_nodes.epoch_in(spec.get("groups") or ())
        users = [str(attribute.value) for attribute in wanted.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
        epochs = await self._recorded_epochs()
        if epochs is None:
            return 0
        if _is_from_join_token(request):
            name = node_name(users)
            node = await self._live_node(name)
            if node is None:
                return await self._give_out(name, request)
            if not is_from_machine_of(node, request):  # it has registered since the approval
                raise NameRefusedError(name_in_use(name))
        return epochs.get(users[0].removeprefix(removed_nodes.USER_PREFIX), 0)

    async def _give_out(self, name: str, request: JSONObject) -> int:
        """Return a new epoch for the name, unless its holder has registered before it could be revoked."""
        epoch = await give_out(self._client, name)
        node = await self._live_node(name)
        if node is not None and not is_from_machine_of(node, request):
            await take_back(self._client, name, epoch)
            raise NameRefusedError(name_in_use(name))
        return epoch

    async def _live_node(self, name: str) -> JSONObject | None:
        """Ask the server, since a cache may lack a Node that has just registered. The manager may list, but not get."""
        listed = await self._node_lister.list(NODES, selection=Selection(fields=f"metadata.name={name}"))
        nodes: list[JSONObject] = listed["items"]
        return nodes[0] if nodes else None

    async def _recorded_epochs(self) -> dict[str, int] | None:
        """Return None with another API server than Sextant's, which has neither the record nor its role.

        Raises:
            NameRefusedError: Sextant's API server withholds the record, so a join could revoke nothing.

        """
        with suppress_status(403):
            record = await find(self._client, CONFIGMAPS, removed_nodes.CONFIG_MAP, removed_nodes.NAMESPACE)
            return removed_nodes.recorded_epochs(record)
        version = await self._client.call("GET", "/version")
        if "+sextant." in version["gitVersion"]:
            raise NameRefusedError(
                f"the signer may not read the ConfigMap {removed_nodes.NAMESPACE}/{removed_nodes.CONFIG_MAP}: "
                "restart an API server, which restores the Role and RoleBinding system:sextant:removed-nodes-reader"
            )
        return None


def _is_from_join_token(request: JSONObject) -> bool:
    return TOKEN_GROUP in (request["spec"].get("groups") or ())


def read_request(text: str) -> x509.CertificateSigningRequest:
    try:
        return x509.load_pem_x509_csr(base64.b64decode(text))
    except ValueError as exc:
        raise TerminalError(f"spec.request is no certificate request: {exc}") from exc


def is_due(request: JSONObject) -> bool:
    status = request.get("status") or {}
    found = status.get("conditions")
    return (
        request["spec"]["signerName"] in SIGNERS
        and not status.get("certificate")
        and conditions.is_true(found, "Approved")
        and not conditions.is_true(found, "Failed")
    )


def sign(
    authority: Authority,
    wanted: x509.CertificateSigningRequest,
    usages: set[str],
    seconds: int | None,
    now: float,
    *,
    groups: Sequence[str] = (),
) -> bytes:
    """Sign the CSR ``wanted`` and return the certificate in PEM, with the requested subject and alternative names.

    ``usages`` are its key usages and ``seconds`` the requested lifetime. It never expires later than the CA.
    ``groups`` are added to the subject.
    """
    if not wanted.is_signature_valid:
        raise TerminalError("the request is not signed with its own key")
    begin = datetime.fromtimestamp(now, UTC).replace(microsecond=0)
    lifetime = min(max(seconds or LONGEST_SECONDS, SHORTEST_SECONDS), LONGEST_SECONDS)
    end = min(begin + timedelta(seconds=lifetime), authority.certificate.not_valid_after_utc)
    added = [x509.RelativeDistinguishedName([x509.NameAttribute(NameOID.ORGANIZATION_NAME, name)]) for name in groups]
    subject = x509.Name([*added, *wanted.subject.rdns]) if added else wanted.subject
    builder = (
        x509.CertificateBuilder(authority.certificate.subject, subject, wanted.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin - BACKDATE)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(usages), critical=True)
        .add_extension(x509.ExtendedKeyUsage([_EXTENDED[name] for name in sorted(usages & set(_EXTENDED))]), False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key()), False)
    )
    if names := _names(wanted):
        builder = builder.add_extension(names, critical=False)
    return builder.sign(authority.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _key_usage(usages: set[str]) -> x509.KeyUsage:
    return x509.KeyUsage(_SIGNATURE in usages, False, _ENCIPHERMENT in usages, False, False, False, False, False, False)


def _names(wanted: x509.CertificateSigningRequest) -> x509.SubjectAlternativeName | None:
    try:
        return wanted.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None


# ------------------------------------------------------------------------------- what each signer stands for; "" is yes
def check_client(_wanted: x509.CertificateSigningRequest, usages: set[str]) -> str:
    if strange := sorted(usages - {_SIGNATURE, _ENCIPHERMENT, "client auth"}):
        return f"invalid usage for client certificate: {strange[0]}"
    return "" if "client auth" in usages else "missing required usage for client certificate: client auth"


def check_kubelet_client(wanted: x509.CertificateSigningRequest, usages: set[str]) -> str:
    if _names(wanted):
        return "subjectAltNames are not allowed"
    return _check_node(wanted, usages, "client auth")


def check_kubelet_serving(wanted: x509.CertificateSigningRequest, usages: set[str]) -> str:
    names = list(_names(wanted) or ())
    if not any(isinstance(name, x509.DNSName | x509.IPAddress) for name in names):
        return "DNS or IP subjectAltName is required"
    if not all(isinstance(name, x509.DNSName | x509.IPAddress) for name in names):
        return "only DNS and IP subjectAltNames are allowed"
    return _check_node(wanted, usages, "server auth")


def _check_node(wanted: x509.CertificateSigningRequest, usages: set[str], purpose: str) -> str:
    def values(oid: x509.ObjectIdentifier) -> list[str]:
        return [str(attribute.value) for attribute in wanted.subject.get_attributes_for_oid(oid)]

    if values(NameOID.ORGANIZATION_NAME) != ["system:nodes"]:
        return "subject organization is not system:nodes"
    if not "".join(values(NameOID.COMMON_NAME)).startswith("system:node:"):
        return "subject common name does not begin with system:node:"
    needed = {_SIGNATURE, purpose}
    return "" if usages - {_ENCIPHERMENT} == needed else f"usages did not match {sorted({*needed, _ENCIPHERMENT})}"


SIGNERS: dict[str, Check] = {
    "kubernetes.io/kube-apiserver-client": check_client,
    "kubernetes.io/kube-apiserver-client-kubelet": check_kubelet_client,
    "kubernetes.io/kubelet-serving": check_kubelet_serving,
}
