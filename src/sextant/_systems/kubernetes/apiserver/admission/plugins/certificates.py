"""Admission of certificate requests: records the requester, and authorizes approval and signing per signer."""

import base64

from cryptography import x509
from cryptography.x509.oid import NameOID

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin, only_for
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer

GROUP, PLURAL = "certificates.k8s.io", "certificatesigningrequests"
POD_REQUESTS, TRUST_BUNDLES = "podcertificaterequests", "clustertrustbundles"
CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client"
MASTERS = "system:masters"
_FILLED = ("username", "uid", "groups", "extra")


class CertificateRequester(BasePlugin):
    """Records the requesting user in a certificate request. Upstream does this in the kind's strategy."""

    name = "CertificateRequester"

    @only_for(f"{PLURAL}.{GROUP}", on=[CREATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        spec, user = request.spec(), request.user
        for key in _FILLED:
            spec.pop(key, None)
        found = {
            "username": user.name,
            "uid": user.uid,
            "groups": list(user.groups),
            "extra": {key: list(values) for key, values in user.extra.items()},
        }
        spec |= {key: value for key, value in found.items() if value}


class SignerPermission(BasePlugin):
    """Requires the approve or sign verb on the signer, and rejects certificate requests for system:masters.

    Upstream: the plug-ins CertificateApproval, CertificateSigning, ClusterTrustBundleAttest and
    CertificateSubjectRestriction, and the strategy of pods' requests.
    """

    name = "SignerPermission"

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    async def validate(self, request: AdmissionRequest) -> None:
        new, old = request.new, request.old
        if request.concerns(GROUP, PLURAL, subresource="approval") and old is not None:
            await self._require("approve", request, old)
        elif request.concerns(GROUP, PLURAL, subresource="status") and new and old and _verdict(new) != _verdict(old):
            await self._require("sign", request, old)
        elif request.concerns(GROUP, POD_REQUESTS, subresource="status") and new and old:
            if (new.get("status") or {}) != (old.get("status") or {}):
                await self._require("sign", request, old)
        elif request.concerns(GROUP, TRUST_BUNDLES) and new and (new.get("spec") or {}).get("signerName"):
            if old is None or new.get("spec") != old.get("spec"):
                await self._require("attest", request, new)
        elif request.operation == CREATE and request.concerns(GROUP, PLURAL) and new and _asks_for_everything(new):
            text = f"use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed"
            raise status.forbidden(request.group_resource, request.name, text)

    async def _require(self, verb: str, request: AdmissionRequest, old: JSONObject) -> None:
        signer = str(old["spec"]["signerName"])
        for name in (signer, f"{signer.partition('/')[0]}/*"):
            asked = Attributes(request.user, verb, GROUP, "*", "signers", name=name)
            if (await self._authorizer.authorize(asked)).allowed:
                return
        text = f'user not permitted to {verb} requests with signerName "{signer}"'
        raise status.forbidden(request.group_resource, request.name, text)


def _verdict(obj: JSONObject) -> tuple[object, object]:
    found = obj.get("status") or {}
    return found.get("certificate"), found.get("conditions")


def _asks_for_everything(obj: JSONObject) -> bool:
    spec = obj.get("spec") or {}
    if spec.get("signerName") != CLIENT_SIGNER:
        return False
    try:
        wanted = x509.load_pem_x509_csr(base64.b64decode(spec.get("request") or ""))
    except ValueError:
        return False  # validation refuses it, and nobody could sign it
    return any(
        attribute.value == MASTERS for attribute in wanted.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    )
