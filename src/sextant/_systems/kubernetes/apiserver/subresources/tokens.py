"""The serviceaccounts/token subresource (TokenRequest).

Tokens have an audience and an expiry, and can be bound to a Pod, Secret or Node.
"""

from sextant._shared.foundation.clock import real_time
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.field import FieldError, Path, not_supported, required
from sextant._shared.kube.apimachinery.field import invalid as invalid_value
from sextant._shared.kube.apimachinery.gvk import GroupKind, GroupResource
from sextant._shared.kube.apimachinery.status import (
    bad_request,
    conflict,
    forbidden,
    invalid,
    method_not_supported,
    not_found,
)
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionChain
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import BoundObjectReference, TokenIssuer, TokenSpec
from sextant._systems.kubernetes.apiserver.authz.node import node_name
from sextant._systems.kubernetes.apiserver.handlers.options import is_dry_run
from sextant._systems.kubernetes.apiserver.objects.lookup import ObjectLookup
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request.body import read_typed
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import object_reply
from sextant._systems.kubernetes.apiserver.request.routes import Routes

GROUP = "authentication.k8s.io"
DEFAULT_SECONDS = 3600
MIN_SECONDS = 600
MAX_SECONDS = 1 << 32
_PLURALS = {"Pod": "pods", "Secret": "secrets", "Node": "nodes"}


class TokenRequests:
    """Handles TokenRequests by issuing service-account tokens."""

    def __init__(
        self,
        objects: ObjectLookup,
        issuer: TokenIssuer,
        audiences: tuple[str, ...],
        admission: AdmissionChain | None = None,
    ) -> None:
        self._admission = admission or AdmissionChain(())
        self._objects = objects
        self._issuer = issuer
        self._audiences = audiences

    def install(self, routes: Routes) -> None:
        routes.subresources["", "serviceaccounts", "token"] = self.create

    async def create(self, context: RequestContext, registered: RegisteredResource) -> Reply:
        if context.info.verb != "create":
            raise method_not_supported(GroupResource("", "serviceaccounts/token"), context.info.verb)
        asked = await read_typed(context, f"{GROUP}/v1", "TokenRequest")
        if meta.name(asked) not in ("", context.info.name):
            text = "must match the service account name if specified"
            error = invalid_value(Path("metadata", "name"), meta.name(asked), text)
            raise invalid(GroupKind(GROUP, "TokenRequest"), context.info.name, [error])
        dry_run = is_dry_run(context, "CreateOptions")
        await self._admission.hooks(context, registered, dry_run=dry_run).admit(CREATE, asked)
        spec = asked.setdefault("spec", {})
        spec.setdefault("audiences", list(self._audiences))
        spec.setdefault("expirationSeconds", DEFAULT_SECONDS)
        _check(spec)
        namespace, name = context.info.namespace, context.info.name
        account = await registered.store.get(namespace, name)
        if (uid := meta.uid(asked)) and uid != meta.uid(account):
            text = f"the UID in the token request ({uid}) does not match the UID of the service account"
            raise conflict(GroupResource(GROUP, "TokenRequest"), name, f"{text} ({meta.uid(account)})")
        order = TokenSpec(
            namespace,
            BoundObjectReference(name, meta.uid(account)),
            tuple(spec["audiences"]),
            int(spec["expirationSeconds"]),
            **await self._bound(context, spec.get("boundObjectRef"), name),
        )
        token = "" if dry_run else self._issuer.issue(order)
        expires = meta.rfc3339(real_time(context.clock).now() + order.lifetime_seconds)
        asked["metadata"] |= {
            "name": name,
            "namespace": namespace,
            "uid": meta.uid(account),
            "creationTimestamp": meta.rfc3339(context.clock.now()),
        }
        asked["status"] = {"token": token, "expirationTimestamp": expires}
        return object_reply(context, asked, 201)

    async def _bound(
        self, context: RequestContext, reference: JSONObject | None, account: str
    ) -> dict[str, BoundObjectReference]:
        node = node_name(context.user.groups, context.user.name)
        if not reference:
            if node:
                raise forbidden(
                    GroupResource("", "serviceaccounts"), account, "node requested token not bound to a pod"
                )
            return {}
        kind, name = str(reference["kind"]), str(reference["name"])
        namespace = "" if kind == "Node" else context.info.namespace
        obj = await self._objects.find("", _PLURALS[kind], namespace, name)
        if obj is None:
            raise not_found(GroupResource("", _PLURALS[kind]), name)
        uid = reference.get("uid")
        if uid and uid != meta.uid(obj):
            text = (
                f"the UID in the bound object reference ({uid}) does not match the UID in record. The object might "
                f"have been deleted and then recreated"
            )
            raise conflict(GroupResource("", _PLURALS[kind]), name, text)
        bound = {kind.lower(): BoundObjectReference(name, meta.uid(obj))}
        if kind == "Pod":
            bound |= await self._node_of(obj, account)
        if node and (kind != "Pod" or (obj.get("spec") or {}).get("nodeName") != node):
            text = "node requested token bound to a pod scheduled on a different node"
            raise forbidden(GroupResource("", "serviceaccounts"), account, text)
        return bound

    async def _node_of(self, pod: JSONObject, account: str) -> dict[str, BoundObjectReference]:
        spec = pod.get("spec") or {}
        if spec.get("serviceAccountName") != account:
            raise bad_request(
                f"cannot bind token for serviceaccount {account!r} to pod running with different serviceaccount name."
            )
        node = await self._objects.find("", "nodes", "", spec.get("nodeName") or "")
        return {"node": BoundObjectReference(meta.name(node), meta.uid(node))} if node is not None else {}


def _check(spec: JSONObject) -> None:
    path, errors = Path("spec"), list[FieldError]()
    seconds = spec["expirationSeconds"]
    if not isinstance(seconds, int) or seconds < MIN_SECONDS:
        errors.append(
            invalid_value(path.child("expirationSeconds"), seconds, "may not specify a duration less than 10 minutes")
        )
    elif seconds > MAX_SECONDS:
        text = "may not specify a duration larger than 2^32 seconds"
        errors.append(invalid_value(path.child("expirationSeconds"), seconds, text))
    reference = spec.get("boundObjectRef")
    if reference:
        place = path.child("boundObjectRef")
        if reference.get("kind") not in _PLURALS:
            errors.append(not_supported(place.child("kind"), reference.get("kind", ""), sorted(_PLURALS)))
        if not reference.get("name"):
            errors.append(required(place.child("name")))
    if errors:
        raise invalid(GroupKind(GROUP, "TokenRequest"), "", errors)
