"""User impersonation. Each Impersonate-* header is authorized with the verb "impersonate"."""

from dataclasses import dataclass
from urllib.parse import unquote

from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.status import StatusError, bad_request, forbidden
from sextant._shared.wire.http.messages import Headers, Reply
from sextant._systems.kubernetes.apiserver.authn.chain import with_authenticated_group
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import groups_of, split_user_name
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS, UserInfo

_EXTRA_PREFIX = "impersonate-extra-"
_AUTHENTICATION_GROUP = "authentication.k8s.io"


@dataclass(frozen=True, slots=True)
class ImpersonationRequest:
    """The identity that a request asks to impersonate."""

    user: str
    uid: str
    groups: tuple[str, ...]
    extra: dict[str, tuple[str, ...]]

    def attributes(self, asker: UserInfo) -> list[Attributes]:
        """Return the authorization checks that the real user, ``asker``, must pass to impersonate this identity.

        There is one per impersonated user, group, uid or extra value.
        """
        account = split_user_name(self.user)
        if account is None:
            asked = [Attributes(asker, "impersonate", "", "v1", "users", name=self.user)]
        else:
            asked = [
                Attributes(asker, "impersonate", "", "v1", "serviceaccounts", namespace=account[0], name=account[1])
            ]
        asked += [Attributes(asker, "impersonate", "", "v1", "groups", name=group) for group in self.groups]
        asked += [
            Attributes(asker, "impersonate", _AUTHENTICATION_GROUP, "v1", "userextras", subresource=key, name=value)
            for key, values in self.extra.items()
            for value in values
        ]
        if self.uid:
            asked.append(Attributes(asker, "impersonate", _AUTHENTICATION_GROUP, "v1", "uids", name=self.uid))
        return asked

    def user_info(self) -> UserInfo:
        account = split_user_name(self.user)
        groups = self.groups
        if not groups and account is not None:
            groups = groups_of(account[0])
        if self.user == ANONYMOUS.name:
            groups = tuple(dict.fromkeys((*groups, *ANONYMOUS.groups)))
        return with_authenticated_group(UserInfo(self.user, self.uid, groups, self.extra))


def wanted(headers: Headers) -> ImpersonationRequest | None:
    """Parse the Impersonate-* headers; return None if there are none.

    Raises:
        StatusError: groups, uid or extra are asked for without a user.

    """
    extra: dict[str, tuple[str, ...]] = {}
    for name, value in headers:
        if name.startswith(_EXTRA_PREFIX):
            key = unquote(name.removeprefix(_EXTRA_PREFIX))
            extra[key] = (*extra.get(key, ()), value)
    user = headers.get("impersonate-user")
    asked = ImpersonationRequest(
        user, headers.get("impersonate-uid"), tuple(headers.get_all("impersonate-group")), extra
    )
    if user:
        return asked
    if asked.uid or asked.groups or asked.extra:
        raise bad_request("impersonation of groups, uid or extra needs the header Impersonate-User")
    return None


class Impersonation:
    """Impersonation middleware: replaces the user of a request with the one in its Impersonate-* headers."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    def __call__(self, handler: ApiHandler) -> ApiHandler:
        async def handle(context: RequestContext) -> Reply:
            headers = context.request.headers
            target = wanted(headers)
            if target is not None:
                for attributes in target.attributes(context.user):
                    decision = await self._authorizer.authorize(attributes)
                    if not decision.allowed:
                        raise _refusal(attributes, decision.reason)
                context.user = target.user_info()
                for name in {name for name, _ in headers if name.startswith("impersonate-")}:
                    headers.remove(name)
            return await handler(context)

        return handle


def _refusal(attributes: Attributes, reason: str) -> StatusError:
    resource = f"{attributes.resource}/{attributes.subresource}" if attributes.subresource else attributes.resource
    scope = f'in the namespace "{attributes.namespace}"' if attributes.namespace else "at the cluster scope"
    text = (
        f'User "{attributes.user.name}" cannot impersonate resource "{resource}" '
        f'in API group "{attributes.group}" {scope}'
    )
    return forbidden(
        GroupResource(attributes.group, attributes.resource), attributes.name, f"{text}: {reason}" if reason else text
    )
