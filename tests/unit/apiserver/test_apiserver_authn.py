"""Who is asking: every credential that is shown is either good or refused."""

import base64
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire import jws
from sextant._shared.wire.http.messages import Headers, Peer, Reply, Request, Response, TLSIdentity
from sextant._systems.kubernetes.apiserver.authn.chain import RequestAuthenticator, TokenChain
from sextant._systems.kubernetes.apiserver.authn.impersonation import Impersonation
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import (
    ISSUER,
    BoundObjectReference,
    ServiceAccountTokens,
    TokenIssuer,
    TokenSpec,
)
from sextant._systems.kubernetes.apiserver.authn.tokens import BootstrapTokens, StaticTokens
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Decision
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.path import RequestInfo
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS, UserInfo

KEY = ec.generate_private_key(ec.SECP256R1())
ACCOUNT = {"metadata": {"name": "builder", "namespace": "ci", "uid": "sa-1"}}


class Objects:
    """Objects by (plural, namespace, name)."""

    def __init__(self, **kinds: list[dict[str, Any]]) -> None:
        self.kinds = kinds

    async def find(self, group: str, plural: str, namespace: str, name: str) -> dict[str, Any] | None:
        for obj in self.kinds.get(plural, []):
            if (obj["metadata"].get("namespace", ""), obj["metadata"]["name"]) == (namespace, name):
                return obj
        return None


async def no_body():
    return
    yield b""


def request(headers: dict[str, str] | None = None, identity: TLSIdentity | None = None) -> Request:
    return Request("GET", "/", "", Headers(headers or {}), Peer("test", identity=identity), no_body())


def order(**changes: Any) -> TokenSpec:
    return TokenSpec(
        **(
            {
                "namespace": "ci",
                "account": BoundObjectReference("builder", "sa-1"),
                "audiences": (ISSUER,),
                "lifetime_seconds": 600,
            }
            | changes
        )
    )


@pytest.fixture
def clock() -> VirtualClock:
    return VirtualClock()


def authenticator(objects: Objects, clock: VirtualClock) -> ServiceAccountTokens:
    return ServiceAccountTokens([KEY.public_key()], objects, clock)


async def refuses(awaitable: Any) -> None:
    with pytest.raises(StatusError) as caught:
        await awaitable
    assert caught.value.code == 401
    assert caught.value.status["message"] == "Unauthorized"


async def test_a_service_account_token_is_its_user(clock: VirtualClock):
    pod = {"metadata": {"name": "p", "namespace": "ci", "uid": "pod-1"}}
    tokens = authenticator(Objects(serviceaccounts=[ACCOUNT], pods=[pod]), clock)
    token = TokenIssuer(KEY, clock).issue(
        order(pod=BoundObjectReference("p", "pod-1"), node=BoundObjectReference("n", "node-1"))
    )
    answer = await tokens.authenticate_token(token, ())
    assert answer is not None
    assert answer.user.name == "system:serviceaccount:ci:builder"
    assert answer.user.uid == "sa-1"
    assert answer.user.groups == ("system:serviceaccounts", "system:serviceaccounts:ci")
    assert answer.user.extra["authentication.kubernetes.io/pod-name"] == ("p",)
    assert answer.user.extra["authentication.kubernetes.io/node-uid"] == ("node-1",)
    assert answer.user.extra["authentication.kubernetes.io/credential-id"][0].startswith("JTI=")
    assert answer.audiences == (ISSUER,)


@pytest.mark.parametrize(
    "changes",
    [
        {"account": BoundObjectReference("builder", "other-uid")},
        {"account": BoundObjectReference("nobody", "sa-1")},
        {"audiences": ("vault",)},
        {"pod": BoundObjectReference("gone", "x")},
        {"secret": BoundObjectReference("gone", "x")},
        {"node": BoundObjectReference("gone", "x")},
        {"lifetime_seconds": 0},
    ],
)
async def test_a_token_ends_with_what_it_is_bound_to(clock: VirtualClock, changes: dict[str, Any]):
    tokens = authenticator(Objects(serviceaccounts=[ACCOUNT]), clock)
    await refuses(tokens.authenticate_token(TokenIssuer(KEY, clock).issue(order(**changes)), ()))


async def test_a_token_expires_even_when_it_was_seen_before(clock: VirtualClock):
    tokens = authenticator(Objects(serviceaccounts=[ACCOUNT]), clock)
    token = TokenIssuer(KEY, clock).issue(order())
    assert await tokens.authenticate_token(token, ()) is not None
    await clock.advance(599)
    assert await tokens.authenticate_token(token, ()) is not None
    await clock.advance(2)
    await refuses(tokens.authenticate_token(token, ()))


async def test_a_pod_that_is_being_deleted_keeps_its_token_for_a_minute(clock: VirtualClock):
    pod = {"metadata": {"name": "p", "namespace": "ci", "uid": "u", "deletionTimestamp": rfc3339(clock.now())}}
    tokens = authenticator(Objects(serviceaccounts=[ACCOUNT], pods=[pod]), clock)
    token = TokenIssuer(KEY, clock).issue(order(pod=BoundObjectReference("p", "u")))
    assert await tokens.authenticate_token(token, ()) is not None
    await clock.advance(61)
    await refuses(tokens.authenticate_token(token, ()))


async def test_foreign_tokens_are_left_to_others_and_forged_ones_refused(clock: VirtualClock):
    tokens = authenticator(Objects(serviceaccounts=[ACCOUNT]), clock)
    assert await tokens.authenticate_token("opaque", ()) is None
    assert await tokens.authenticate_token(jws.sign({"iss": "https://elsewhere"}, KEY), ()) is None
    forged = TokenIssuer(ec.generate_private_key(ec.SECP256R1()), clock).issue(order())
    await refuses(tokens.authenticate_token(forged, ()))


async def test_static_tokens_from_a_file(tmp_path):
    path = tmp_path / "tokens.csv"
    path.write_text('secret,alice,1,"dev,ops"\nother,bob,2\n')
    tokens = StaticTokens.from_file(path)
    answer = await tokens.authenticate_token("secret", ())
    assert answer is not None
    assert answer.user == UserInfo("alice", "1", ("dev", "ops"))
    assert await tokens.authenticate_token("nope", ()) is None
    path.write_text("only,two\n")
    with pytest.raises(ValueError, match="line 1"):
        StaticTokens.from_file(path)


def bootstrap_secret(**changes: str) -> dict[str, Any]:
    data = {
        "token-id": "abcdef",
        "token-secret": "0123456789abcdef",
        "usage-bootstrap-authentication": "true",
        "auth-extra-groups": "system:bootstrappers:kubeadm:default-node-token",
    } | changes
    return {
        "type": "bootstrap.kubernetes.io/token",
        "metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"},
        "data": {key: base64.b64encode(value.encode()).decode() for key, value in data.items()},
    }


async def test_bootstrap_tokens(clock: VirtualClock):
    tokens = BootstrapTokens(Objects(secrets=[bootstrap_secret()]), clock)
    answer = await tokens.authenticate_token("abcdef.0123456789abcdef", ())
    assert answer is not None
    assert answer.user.name == "system:bootstrap:abcdef"
    assert answer.user.groups == ("system:bootstrappers", "system:bootstrappers:kubeadm:default-node-token")
    assert await tokens.authenticate_token("not-a-bootstrap-token", ()) is None
    await refuses(tokens.authenticate_token("abcdef.0000000000000000", ()))
    await refuses(tokens.authenticate_token("zzzzzz.0123456789abcdef", ()))


@pytest.mark.parametrize(
    "changes",
    [
        {"expiration": "2001-01-01T00:00:00Z"},
        {"expiration": "tomorrow"},
        {"usage-bootstrap-authentication": "false"},
        {"token-id": "aaaaaa"},
        {"auth-extra-groups": "system:bootstrappers:a,system:masters"},
    ],
)
async def test_a_bootstrap_token_can_be_switched_off(clock: VirtualClock, changes: dict[str, str]):
    tokens = BootstrapTokens(Objects(secrets=[bootstrap_secret(**changes)]), clock)
    await refuses(tokens.authenticate_token("abcdef.0123456789abcdef", ()))


async def test_the_chain_prefers_the_certificate_and_refuses_unknown_tokens():
    chain = RequestAuthenticator(TokenChain([StaticTokens({"t": UserInfo("alice", groups=("dev",))})]))
    identity = TLSIdentity("bob", ("ops",), der=b"x")
    user = await chain.authenticate(request({"authorization": "Bearer t"}, identity))
    assert user is not None
    assert (user.name, user.groups) == ("bob", ("ops", "system:authenticated"))
    user = await chain.authenticate(request({"authorization": "bearer t"}))
    assert user is not None
    assert (user.name, user.groups) == ("alice", ("dev", "system:authenticated"))
    assert await chain.authenticate(request()) == ANONYMOUS
    await refuses(chain.authenticate(request({"authorization": "Bearer wrong"})))
    closed = RequestAuthenticator(TokenChain([]), allow_anonymous=False)
    await refuses(closed.authenticate(request()))


async def test_a_websocket_may_carry_its_token_as_a_subprotocol():
    chain = RequestAuthenticator(TokenChain([StaticTokens({"t/+": UserInfo("alice")})]))
    name = "base64url.bearer.authorization.k8s.io." + jws.encode_segment(b"t/+")
    headers = {"upgrade": "websocket", "sec-websocket-protocol": f"v5.channel.k8s.io, {name}"}
    user = await chain.authenticate(request(headers))
    assert user is not None
    assert user.name == "alice"


class Allow:
    """Allows the listed (verb, resource, name)."""

    def __init__(self, *allowed: tuple[str, str, str]) -> None:
        self.allowed = allowed

    async def authorize(self, attributes: Attributes) -> Decision:
        return Decision((attributes.verb, attributes.resource, attributes.name) in self.allowed)


async def impersonate(headers: list[tuple[str, str]], *allowed: tuple[str, str, str]) -> RequestContext:
    asked = Request("GET", "/", "", Headers(headers), Peer("test"), no_body())
    seen: list[RequestContext] = []

    async def handler(context: RequestContext) -> Reply:
        seen.append(context)
        return Response()

    info = RequestInfo(is_resource=False, verb="get")
    context = RequestContext(asked, info, {}, UserInfo("admin"), "id", VirtualClock())
    await Impersonation(Allow(*allowed))(handler)(context)
    return seen[0]


async def test_impersonation_takes_on_user_groups_and_extra():
    context = await impersonate(
        [("Impersonate-User", "jane"), ("Impersonate-Group", "dev"), ("Impersonate-Extra-Acme.Com%2Fproject", "x")],
        ("impersonate", "users", "jane"),
        ("impersonate", "groups", "dev"),
        ("impersonate", "userextras", "x"),
    )
    assert context.user == UserInfo("jane", "", ("dev", "system:authenticated"), {"acme.com/project": ("x",)})
    assert not [name for name, _ in context.request.headers if name.startswith("impersonate")]


async def test_an_impersonated_service_account_gets_its_groups():
    context = await impersonate(
        [("Impersonate-User", "system:serviceaccount:ci:builder")], ("impersonate", "serviceaccounts", "builder")
    )
    assert context.user.groups == ("system:serviceaccounts", "system:serviceaccounts:ci", "system:authenticated")


async def test_every_part_of_an_impersonation_is_authorized():
    with pytest.raises(StatusError) as caught:
        await impersonate(
            [("Impersonate-User", "jane"), ("Impersonate-Group", "system:masters")], ("impersonate", "users", "jane")
        )
    assert caught.value.code == 403
    assert caught.value.status["message"] == (
        'groups "system:masters" is forbidden: User "admin" cannot impersonate resource "groups" '
        'in API group "" at the cluster scope'
    )
    with pytest.raises(StatusError) as caught:
        await impersonate([("Impersonate-Group", "dev")])
    assert caught.value.code == 400
