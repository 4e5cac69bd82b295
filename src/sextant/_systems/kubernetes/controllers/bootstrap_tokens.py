"""Controllers for joining with a bootstrap token: cluster-info signing, CSR approval and token cleanup.

Upstream counterparts: ``pkg/controller/bootstrap`` and ``pkg/controller/certificates/approver``.
"""

import base64
import hmac

import orjson
from cryptography.x509.oid import NameOID

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import CERTIFICATESIGNINGREQUESTS, CONFIGMAPS, NODES, SECRETS
from sextant._shared.kube.client.rest import DeleteOptions, Selection
from sextant._shared.kube.kinds.machine_keys import TOKEN_GROUP, is_from_machine_of
from sextant._shared.kube.kinds.removed_nodes import USER_PREFIX
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.certificates import check_kubelet_client, read_request
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.node_names import name_in_use

_CLUSTER_INFO = "kube-public/cluster-info"
_SIGNATURE_PREFIX = "jws-kubeconfig-"
_KUBELET_SIGNER = "kubernetes.io/kube-apiserver-client-kubelet"
_RECHECK_SECONDS = 5.0


class TokenCleaner:
    """Deletes bootstrap tokens when they expire."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock, self._tokens = context.client, context.clock, _tokens(context)
        self.runner = Runner("token-cleaner", self.sync, context.clock)
        self.runner.watch(self._tokens)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        token = self._tokens.store.get(key)
        if token is None or not _text(token, "expiration"):
            return None
        try:
            left = meta.parse_rfc3339(_text(token, "expiration")) - self._clock.now()
        except ValueError:
            left = 0
        if left > 0:
            return Result(after=left)
        seen = DeleteOptions(resource_version=meta.resource_version(token))
        await self._client.delete(SECRETS, meta.name(token), meta.namespace(token), options=seen)
        return None


class BootstrapSigner:
    """Signs the kubeconfig in cluster-info with each bootstrap token, so that a joining node can trust its CA."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._tokens = context.client, _tokens(context)
        self._maps = context.informers.informer(CONFIGMAPS, "kube-public")
        self.runner = Runner("bootstrap-signer", self.sync, context.clock)
        for informer in (self._tokens, self._maps):
            self.runner.watch(informer, lambda _obj: [_CLUSTER_INFO])

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        info = self._maps.store.get(key) or {}
        data = {name: text for name, text in (info.get("data") or {}).items() if not name.startswith(_SIGNATURE_PREFIX)}
        if "kubeconfig" not in data:
            return None
        for token in self._tokens.store.list():
            name, secret = _text(token, "token-id"), _text(token, "token-secret")
            is_whole = secret and meta.name(token) == f"bootstrap-token-{name}"
            if is_whole and _text(token, "usage-bootstrap-signing") == "true":
                data[_SIGNATURE_PREFIX + name] = detached_signature(data["kubeconfig"], name, secret)
        if data != info["data"]:
            await self._client.update(CONFIGMAPS, {**info, "data": data})
        return None


class KubeletApprover:
    """Approves a kubelet's client CSR if the requester may create ``nodeclient`` or is renewing its own certificate."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        self._requests = context.informers.informer(CERTIFICATESIGNINGREQUESTS)
        self._nodes = context.informers.informer(NODES).store
        self.runner = Runner("certificate-approver", self.sync, context.clock)
        self.runner.watch(self._requests)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        request = self._requests.store.get(key)
        if request is None or request["spec"]["signerName"] != _KUBELET_SIGNER or request.get("status"):
            return None
        spec = request["spec"]
        wanted = read_request(spec["request"])
        if check_kubelet_client(wanted, set(spec.get("usages") or ())):
            return None
        names = [str(attribute.value) for attribute in wanted.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
        is_renewal = names == [spec.get("username")] and await self._may(spec, "selfnodeclient")
        if not is_renewal and not await self._may(spec, "nodeclient"):
            return Result(after=_RECHECK_SECONDS)
        text = f"Auto approving {'self ' if is_renewal else ''}kubelet client certificate after SubjectAccessReview."
        verdict = conditions.make("Approved", "True", "AutoApproved", text, self._clock.now())
        if taken := self._name_in_use(request, names):
            verdict = conditions.make("Denied", "True", "NodeNameInUse", name_in_use(taken), self._clock.now())
        status = {"conditions": [verdict]}
        await self._client.update(CERTIFICATESIGNINGREQUESTS, {**request, "status": status}, subresource="approval")
        return None

    def _name_in_use(self, request: JSONObject, users: list[str]) -> str:
        """Return the name of another machine's Node that a join token asks to act as, or ""."""
        if TOKEN_GROUP not in (request["spec"].get("groups") or ()):
            return ""
        for user in users:
            node = self._nodes.get(user.removeprefix(USER_PREFIX))
            if node is not None and not is_from_machine_of(node, request):
                return meta.name(node)
        return ""

    async def _may(self, spec: JSONObject, subresource: str) -> bool:
        kind = CERTIFICATESIGNINGREQUESTS
        asked = {"verb": "create", "group": kind.group, "resource": kind.plural, "subresource": subresource}
        who: JSONObject = {
            "user": spec.get("username"),
            **{key: spec[key] for key in ("uid", "groups", "extra") if key in spec},
        }
        review = {"spec": {**who, "resourceAttributes": asked}}
        answer = await self._client.call("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", body=review)
        return bool(answer["status"].get("allowed"))


def detached_signature(content: str, token_id: str, token_secret: str) -> str:
    """Return a JWS with HS256 whose payload is left out (RFC 7515, appendix F)."""
    header = _segment(orjson.dumps({"alg": "HS256", "kid": token_id}))
    signed = f"{header}.{_segment(content.encode())}"
    return f"{header}..{_segment(hmac.digest(token_secret.encode(), signed.encode(), 'sha256'))}"


def _segment(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _tokens(context: ControllerContext) -> SharedInformer:
    return context.informers.informer(SECRETS, "kube-system", Selection(fields="type=bootstrap.kubernetes.io/token"))


def _text(secret: JSONObject, key: str) -> str:
    return base64.b64decode((secret.get("data") or {}).get(key, "")).decode(errors="replace")
