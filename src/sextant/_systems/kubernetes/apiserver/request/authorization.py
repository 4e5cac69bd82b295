"""The authorizer interface, its request attributes and the Forbidden error."""

from dataclasses import dataclass
from typing import Protocol

from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.user import UserInfo


@dataclass(frozen=True, slots=True)
class Attributes:
    """The attributes of a request that an authorizer decides on."""

    user: UserInfo
    verb: str
    group: str = ""
    version: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""
    is_resource: bool = True


@dataclass(frozen=True, slots=True)
class Decision:
    allowed: bool
    reason: str = ""


class Authorizer(Protocol):
    async def authorize(self, attributes: Attributes) -> Decision: ...


class AllowAll:
    """The authorizer of a server without authorization."""

    async def authorize(self, attributes: Attributes) -> Decision:  # noqa: ARG002 - whoever it is
        return Decision(allowed=True)


def attributes_of(ctx: RequestContext) -> Attributes:
    info = ctx.info
    return Attributes(
        user=ctx.user,
        verb=info.verb,
        group=info.group,
        version=info.version,
        resource=info.resource,
        subresource=info.subresource,
        namespace=info.namespace,
        name=info.name,
        path=info.path,
        is_resource=info.is_resource,
    )


def refusal(attributes: Attributes, reason: str) -> StatusError:
    """Return the 403 Forbidden error with Kubernetes' message."""
    user = f'User "{attributes.user.name}"'
    suffix = f": {reason}" if reason else ""
    if not attributes.is_resource:
        return status.forbidden(
            GroupResource("", ""), "", f'{user} cannot {attributes.verb} path "{attributes.path}"{suffix}'
        )
    resource = f"{attributes.resource}/{attributes.subresource}" if attributes.subresource else attributes.resource
    scope = f'in the namespace "{attributes.namespace}"' if attributes.namespace else "at the cluster scope"
    text = f'{user} cannot {attributes.verb} resource "{resource}" in API group "{attributes.group}" {scope}{suffix}'
    return status.forbidden(GroupResource(attributes.group, attributes.resource), attributes.name, text)
