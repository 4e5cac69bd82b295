"""URLs taken apart, who may do what, and what leaves the chain when something breaks."""

import pytest

from sextant._shared.kube.apimachinery import status
from sextant._systems.kubernetes.apiserver.request.authorization import Decision
from sextant._systems.kubernetes.apiserver.request.path import resolve
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

from .conftest import running_api

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


@pytest.mark.parametrize(
    ("method", "path", "query", "wanted"),
    [
        ("GET", "/api/v1/pods", {}, ("list", "", "v1", "", "pods", "", "")),
        ("GET", "/api/v1/pods", {"watch": ["true"]}, ("watch", "", "v1", "", "pods", "", "")),
        ("GET", "/api/v1/pods", {"watch": ["0"]}, ("list", "", "v1", "", "pods", "", "")),
        ("GET", "/api/v1/namespaces/a/pods/b", {}, ("get", "", "v1", "a", "pods", "", "b")),
        ("HEAD", "/api/v1/namespaces/a/pods/b", {}, ("get", "", "v1", "a", "pods", "", "b")),
        ("POST", "/apis/apps/v1/namespaces/a/deployments", {}, ("create", "apps", "v1", "a", "deployments", "", "")),
        (
            "PUT",
            "/apis/apps/v1/namespaces/a/deployments/b/scale",
            {},
            ("update", "apps", "v1", "a", "deployments", "scale", "b"),
        ),
        ("PATCH", "/api/v1/nodes/n/status", {}, ("patch", "", "v1", "", "nodes", "status", "n")),
        ("DELETE", "/api/v1/namespaces/a/pods", {}, ("deletecollection", "", "v1", "a", "pods", "", "")),
        ("DELETE", "/api/v1/namespaces/a", {}, ("delete", "", "v1", "a", "namespaces", "", "a")),
        ("PUT", "/api/v1/namespaces/a/finalize", {}, ("update", "", "v1", "a", "namespaces", "finalize", "a")),
        ("GET", "/api/v1/watch/namespaces/a/pods", {}, ("watch", "", "v1", "a", "pods", "", "")),
        ("GET", "/api/v1/pods", {"fieldSelector": ["metadata.name=x"]}, ("list", "", "v1", "", "pods", "", "x")),
        ("GET", "/api/v1/namespaces/a/pods/b%2Fc", {}, ("get", "", "v1", "a", "pods", "", "b/c")),
        ("GET", "/api/v1/namespaces/a/services/s/proxy/x/y", {}, ("get", "", "v1", "a", "services", "proxy", "s")),
    ],
)
def test_resource_requests(method, path, query, wanted):
    info = resolve(method, path, query)
    assert info.is_resource
    found = (info.verb, info.group, info.version, info.namespace, info.resource, info.subresource, info.name)
    assert found == wanted


@pytest.mark.parametrize(
    "path", ["/", "/api", "/api/v1", "/apis", "/apis/apps", "/apis/apps/v1", "/healthz", "/openapi/v2"]
)
def test_other_requests(path):
    info = resolve("GET", path, {})
    assert (info.is_resource, info.verb, info.path) == (False, "get", path)


class Rules:
    """An authorizer of (verb, resource) pairs; an authenticator of one user."""

    def __init__(self, *allowed):
        self.allowed = set(allowed)

    async def authorize(self, attributes):
        return Decision(
            attributes.user.name == "root" or (attributes.verb, attributes.resource) in self.allowed, "because"
        )

    async def authenticate(self, request):
        name = request.headers.get("x-user")
        if name == "liar":
            raise status.unauthorized("Unauthorized")
        return UserInfo(name) if name else None


@pytest.fixture
async def guarded(tmp_path):
    rules = Rules()
    async with running_api(tmp_path, authorizer=rules, authenticators=[rules]) as api:
        await api.post("/api/v1/namespaces", {"metadata": {"name": "default"}}, x_user="root")
        api.rules = rules
        yield api


async def test_refusals_in_their_own_words(guarded):
    reply = await guarded.get("/apis/apps/v1/namespaces/default/deployments", x_user="x")
    assert (reply.status, reply.json["reason"]) == (403, "Forbidden")
    assert reply.message == (
        'deployments.apps is forbidden: User "x" cannot list resource "deployments" in API group "apps" '
        'in the namespace "default": because'
    )
    named = await guarded.get("/api/v1/nodes/n")
    assert named.message == (
        'nodes "n" is forbidden: User "system:anonymous" cannot get resource "nodes" in API group "" at the cluster '
        "scope: because"
    )
    status_ = await guarded.put("/api/v1/nodes/n/status", {}, x_user="x")
    assert 'cannot update resource "nodes/status"' in status_.message
    path = await guarded.get("/metrics", x_user="x")
    assert path.message == 'forbidden: User "x" cannot get path "/metrics": because'


async def test_bad_credentials_and_probes(guarded):
    reply = await guarded.get(CONFIG_MAPS, x_user="liar")
    assert (reply.status, reply.message, reply.json["reason"]) == (401, "Unauthorized", "Unauthorized")
    assert (await guarded.get("/readyz")).status == 200
    assert (await guarded.get("/livez/ping")).status == 200


async def test_creating_by_put_or_apply_asks_for_create(guarded):
    guarded.rules.allowed = {("update", "leases"), ("patch", "configmaps")}
    leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    body = {"metadata": {"name": "l"}}
    refused = await guarded.put(f"{leases}/l", body, x_user="x")
    assert (refused.status, 'cannot create resource "leases"' in refused.message) == (403, True)
    applied = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
    target = f"{CONFIG_MAPS}/a?fieldManager=m"
    kind = "application/apply-patch+yaml"
    assert (await guarded.call("PATCH", target, applied, content_type=kind, x_user="x")).status == 403
    guarded.rules.allowed |= {("create", "leases"), ("create", "configmaps")}
    assert (await guarded.put(f"{leases}/l", body, x_user="x")).status == 201
    assert (await guarded.call("PATCH", target, applied, content_type=kind, x_user="x")).status == 201


async def test_what_a_handler_breaks_on_stays_inside(api, caplog):
    async def broken(_ctx):
        raise RuntimeError("secret detail")

    api.server.routes.paths["/broken"] = broken
    reply = await api.get("/broken")
    assert (reply.status, reply.json["reason"]) == (500, "InternalError")
    assert "secret" not in reply.message
    assert "secret detail" in caplog.text


async def test_middlewares_stand_around_authorization(tmp_path):
    seen = []

    def middleware(inner):
        async def handler(ctx):
            seen.append(ctx.info.path)
            return await inner(ctx)

        return handler

    async def extension(server):
        server.routes.middlewares.append(middleware)

    async with running_api(tmp_path, extensions=[extension]) as api:
        seen.clear()
        await api.get("/version")
        assert seen == ["/version"]
