"""Each authenticator and authorizer, with one of what configures it and with many."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import orjson
from cryptography.hazmat.primitives.asymmetric import rsa

from bench._machine import CLOCK
from bench.matrix._control_plane import objects
from bench.matrix._control_plane.objects import new, pod
from bench.matrix._control_plane.servers import Pairs, Plane, Row, Step, eventually, group_of, serving_tls
from bench.matrix._runner import Group, sized
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire import jws
from sextant._shared.wire.http.messages import Request, Response
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI, PairFiles
from sextant._tools.testkit.ports import free_port

_WHO_AM_I = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
_ISSUER_PORT_FILE = "issuer-port"


def _flags(directory: Path) -> list[str]:
    tokens = (f"token-{number},user-{number},{number}\n" for number in range(sized(2000)))
    (directory / "tokens.csv").write_text("".join(tokens))
    (directory / _ISSUER_PORT_FILE).write_text(str(port := free_port()))
    issuer = f"--oidc-issuer-url=https://127.0.0.1:{port}", f"--oidc-ca-file={directory / 'pki/ca.crt'}"
    others = f"--token-auth-file={directory / 'tokens.csv'}", "--enable-bootstrap-token-auth=true"
    return [*issuer, "--oidc-client-id=bench", "--oidc-username-prefix=oidc:", *others]


async def _who_am_i(caller: Plane, headers: Callable[[int], Pairs] = lambda _: ()) -> Step:
    async def step(number: int) -> Any:
        fields = [("content-type", "application/json"), *headers(number)]
        user = orjson.loads((await caller.raw("POST", _WHO_AM_I, b"{}", fields)).body)["status"]["userInfo"]
        return user["username"], sorted(user["groups"])

    await eventually(partial(step, 0))
    return step


async def _with_tokens(plane: Plane, tokens: list[str]) -> Step:
    return await _who_am_i(plane.as_user(), lambda n: [("authorization", f"Bearer {tokens[n % len(tokens)]}")])


def _with_certificate(plane: Plane, files: Callable[[ClusterPKI], PairFiles]) -> Plane:
    pair = files(ClusterPKI(plane.directory / "pki", CLOCK))
    return plane.as_user(cert_data=pair.certificate.read_bytes(), key_data=pair.key.read_bytes())


async def _certificate(plane: Plane) -> Step:
    return await _who_am_i(_with_certificate(plane, lambda pki: pki.client("ann", "ann", ["developers"])))


async def _impersonation(plane: Plane) -> Step:
    return await _who_am_i(plane, lambda _: [("impersonate-user", "ann"), ("impersonate-group", "developers")])


async def _anonymous(plane: Plane) -> Step:
    caller = plane.as_user()

    async def step(_number: int) -> Any:
        return (await caller.raw("GET", "/version")).status

    return step


async def _static_tokens(count: int, plane: Plane) -> Step:
    return await _with_tokens(plane, [f"token-{number}" for number in range(count)])


async def _account_tokens(count: int, plane: Plane) -> Step:
    accounts = [new("ServiceAccount", f"robot-{number}") for number in range(plane.count(count))]
    await plane.given(*accounts)
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
    replies = [await plane.send("POST", f"{plane.path(account)}/token", request) for account in accounts]
    return await _with_tokens(plane, [reply["status"]["token"] for reply in replies])


async def _bootstrap_tokens(count: int, plane: Plane) -> Step:
    await plane.given(*(objects.bootstrap_token(f"{number:06}") for number in range(count)))
    await CLOCK.sleep(0.5)
    return await _with_tokens(plane, [f"{number:06}.{objects.TOKEN_SECRET}" for number in range(count)])


async def _id_tokens(plane: Plane) -> Step:
    """Each step has the token of another user, so that the signature is checked."""
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    port = int((plane.directory / _ISSUER_PORT_FILE).read_text())
    url = f"https://127.0.0.1:{port}"
    discovery = {"issuer": url, "jwks_uri": f"{url}/keys", "id_token_signing_alg_values_supported": ["RS256"]}

    async def issuer(request: Request) -> Response:
        keys = jws.key_set({jws.key_id(key.public_key()): key.public_key()})
        return Response(
            200, [("content-type", "application/json")], orjson.dumps(keys if request.path == "/keys" else discovery)
        )

    def headers(number: int) -> Pairs:
        claims = {"iss": url, "aud": "bench", "sub": f"user-{number}", "exp": int(CLOCK.now()) + 600}
        return [("authorization", f"Bearer {jws.sign(claims, key)}")]

    await plane.cleanup.enter_async_context(serving_tls(plane.directory, issuer, port))
    await CLOCK.sleep(5)  # the original asks an issuer that it has missed again after ten seconds
    return await _who_am_i(plane.as_user(), headers)


def _bindings(count: int, kind: str) -> list[JSONObject]:
    """Return roles and their bindings to Ann. Only the last lets her read ConfigMaps."""
    names = [f"role-{number:05}" for number in range(count)]
    roles = [objects.role(name, "configmaps" if name == names[-1] else f"things-{name}") for name in names]
    return [*roles, *(objects.binding(name, name, "ann", kind) for name in names)]


async def _reading(caller: Plane, path: str) -> Step:
    await eventually(partial(caller.raw, "GET", path))
    return lambda _: caller.send("GET", path)


async def _rbac(kind: str, count: int, plane: Plane) -> Step:
    await plane.given(config := new("ConfigMap", "web", data={"a": "b"}), *_bindings(plane.count(count), kind))
    return await _reading(_with_certificate(plane, lambda pki: pki.client("ann", "ann")), plane.path(config))


async def _escalation(plane: Plane) -> Step:
    """Ann binds a role, so the server checks that she has each of its rights."""
    rules = [{"apiGroups": [""], "resources": [f"things-role-{n:05}"], "verbs": ["get", "list"]} for n in range(20)]
    binder = new(
        "ClusterRole", "binder", rules=[{"apiGroups": [objects.RBAC], "resources": ["*"], "verbs": ["create"]}]
    )
    own = (binder, objects.binding("binder", "binder", "ann"), new("ClusterRole", "granted", rules=rules))
    await plane.given(*own, *_bindings(50, "ClusterRoleBinding"))
    ann = _with_certificate(plane, lambda pki: pki.client("ann", "ann"))
    grant = objects.binding("grant", "granted", "bob", "RoleBinding")

    def step(_number: int) -> Awaitable[Any]:
        return ann.post(grant, "?dryRun=All")

    await eventually(partial(step, 0))
    return step


async def _node(count: int, plane: Plane) -> Step:
    """A kubelet reads a ConfigMap that pods of all nodes mount, and reports its pod's status."""
    pods = [pod(f"web-{number}", nodeName=f"node-{number // 4}") for number in range(plane.count(count))]
    await plane.given(config := new("ConfigMap", "web", data={"a": "b"}), *pods)
    kubelet = _with_certificate(plane, lambda pki: pki.client("node-0", "system:node:node-0", ["system:nodes"]))
    read = await _reading(kubelet, plane.path(config))

    async def step(number: int) -> Any:
        status = {"status": objects.running(1, plane.shape, is_ready=number % 2 == 0)}
        return await read(number), await kubelet.merge(pods[0], status, "/status")

    return step


def groups() -> list[Group]:
    rows: dict[str, Row] = {
        "authenticator/certificate": _certificate,
        "authenticator/impersonation": _impersonation,
        "authenticator/anonymous": _anonymous,
        "authenticator/OIDCTokens": _id_tokens,
        "authorizer/RBAC/escalation": _escalation,
    }
    by_count: dict[str, Callable[[int, Plane], Awaitable[Step]]] = {
        "authenticator/StaticTokens": _static_tokens,
        "authenticator/ServiceAccountTokens": _account_tokens,
        "authenticator/BootstrapTokens": _bootstrap_tokens,
        "authorizer/RBAC/cluster": partial(_rbac, "ClusterRoleBinding"),
        "authorizer/RBAC/namespace": partial(_rbac, "RoleBinding"),
        "authorizer/Node": _node,
    }
    for name, row in by_count.items():
        rows |= {f"{name}/one": partial(row, 1), f"{name}/many": partial(row, sized(500))}
    return [group_of(rows, _flags)]
