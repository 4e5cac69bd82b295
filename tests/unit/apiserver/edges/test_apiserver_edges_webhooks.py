"""Admission webhooks: real ones, over TLS, that see writes, change them and refuse them."""

import base64
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI

pytestmark = pytest.mark.slow

Json = dict[str, Any]
MAPS = "/api/v1/namespaces/default/configmaps"
CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1"


class Hooks:
    """A server of webhooks: each path has a function from the request to parts of the response."""

    def __init__(self, directory: Path) -> None:
        pki = ClusterPKI(directory, SystemClock())
        pair = pki.server(["localhost"])
        tls = ServerTLS(str(pair.certificate), str(pair.key))
        self.server = HttpServer(self._answer, [TCPListener(tls=tls)])
        self.bundle = base64.b64encode(pki.ca_bundle()).decode()
        self.answers: dict[str, Callable[[Json], Json]] = {}
        self.asked: list[tuple[str, Json]] = []

    async def _answer(self, request: Any) -> Response:
        review = orjson.loads(await request.body(1 << 20))
        if review["kind"] == "ConversionReview":
            return await self._convert(review)
        self.asked.append((request.path, review["request"]))
        response = {"uid": review["request"]["uid"], "allowed": True} | self.answers[request.path](review["request"])
        answer = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}
        return Response(200, [("content-type", "application/json")], orjson.dumps(answer))

    async def _convert(self, review: Json) -> Response:
        """Version v1 has ``spec.size`` where v2 has ``spec.length``."""
        wanted, names = review["request"]["desiredAPIVersion"], ("size", "length")
        before, after = names if wanted.endswith("v2") else reversed(names)
        objects = []
        for one in review["request"]["objects"]:
            spec = {after if name == before else name: value for name, value in one["spec"].items()}
            objects.append(one | {"apiVersion": wanted, "spec": spec})
        self.asked.append((wanted, review["request"]))
        response = {"uid": review["request"]["uid"], "result": {"status": "Success"}, "convertedObjects": objects}
        answer = {"apiVersion": review["apiVersion"], "kind": "ConversionReview", "response": response}
        return Response(200, [("content-type", "application/json")], orjson.dumps(answer))

    def hook(self, path: str, **settings: Any) -> Json:
        port = self.server.addresses[0][1]
        rule = {"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
        return {
            "name": f"{path.strip('/')}.hooks.example.com",
            "clientConfig": {"url": f"https://localhost:{port}{path}", "caBundle": self.bundle},
            "rules": [rule],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        } | settings


def patch(*operations: Json) -> Json:
    return {"patchType": "JSONPatch", "patch": base64.b64encode(orjson.dumps(operations)).decode()}


def config_map(name: str, **data: str) -> Json:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


@pytest.fixture
async def hooks(tmp_path: Path) -> AsyncIterator[Hooks]:
    hooks = Hooks(tmp_path / "pki")
    async with StandaloneHost("hooks", SystemClock()) as host:
        await hooks.server.start(host)
        yield hooks
        await hooks.server.stop()


async def configure(api: Any, kind: str, *webhooks: Json, name: str = "test") -> None:
    body = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}}
    answer = await api.post(f"{CONFIGURATIONS}/{kind.lower()}s", body | {"webhooks": list(webhooks)})
    assert answer.code == 201, answer.body
    assert not answer.warnings


async def test_mutating_webhooks_see_what_those_before_them_changed(api, hooks, eventually):
    hooks.answers["/first"] = lambda _: patch({"op": "add", "path": "/data/first", "value": "1"})

    def second(request: Json) -> Json:
        seen = ",".join(sorted(request["object"]["data"]))
        return patch({"op": "add", "path": "/data/second", "value": seen})

    hooks.answers["/second"] = second
    again = hooks.hook("/first", reinvocationPolicy="IfNeeded")
    await configure(api, "MutatingWebhookConfiguration", again, hooks.hook("/second"))

    await eventually(lambda: created(api, "probe"))
    hooks.asked.clear()
    answer = await api.post(MAPS, config_map("one", own="x"))

    assert answer.body["data"] == {"own": "x", "first": "1", "second": "first,own"}
    assert [path for path, _ in hooks.asked] == ["/first", "/second", "/first"]
    request = hooks.asked[0][1]
    assert request["operation"] == "CREATE"
    assert request["userInfo"]["username"] == "admin"
    assert request["resource"] == {"group": "", "version": "v1", "resource": "configmaps"}


async def created(api: Any, name: str) -> bool:
    """Whether a webhook has been heard: it is once the server's cache has the configuration."""
    answer = await api.post(MAPS, config_map(name, own="x"))
    await api.delete(f"{MAPS}/{name}")
    return "first" in (answer.body.get("data") or {})


async def test_a_refusal_reaches_the_sender_in_kubernetes_words(api, hooks, eventually):
    def verdict(request: Json) -> Json:
        if request["operation"] == "DELETE":
            return {"allowed": False}
        return {"allowed": False, "status": {"message": "no maps today", "code": 422}, "warnings": ["think again"]}

    assert (await api.post(MAPS, config_map("kept"))).code == 201
    hooks.answers["/no"] = verdict
    await configure(api, "ValidatingWebhookConfiguration", hooks.hook("/no"))

    async def refused() -> bool:
        return (await api.merge(f"{MAPS}/kept", {"data": {"a": "b"}})).code != 200

    await eventually(refused)
    answer = await api.post(MAPS, config_map("one"))
    assert answer.code == 422
    assert answer.body["message"] == 'admission webhook "no.hooks.example.com" denied the request: no maps today'
    assert answer.warnings == ['299 - "think again"']
    answer = await api.delete(f"{MAPS}/kept")
    assert answer.code == 400
    assert answer.body["message"] == 'admission webhook "no.hooks.example.com" denied the request without explanation'


@pytest.mark.parametrize(("policy", "code"), [("Ignore", 201), ("Fail", 500)])
async def test_an_answer_that_breaks_the_protocol_is_a_failed_call(api, hooks, eventually, policy, code):
    hooks.answers["/odd"] = lambda _: {"uid": "another"}
    await configure(api, "ValidatingWebhookConfiguration", hooks.hook("/odd", failurePolicy=policy))

    async def asked() -> bool:
        await api.post(MAPS, config_map("probe"))
        return bool(hooks.asked)

    await eventually(asked)
    answer = await api.post(MAPS, config_map("one"))
    assert answer.code == code
    if code == 500:
        start = (
            'Internal error occurred: failed calling webhook "odd.hooks.example.com": received invalid webhook '
            "response: "
        )
        assert answer.body["message"].startswith(start + "expected response.uid=")


async def test_conditions_and_selectors_decide_who_is_asked(api, hooks, eventually):
    for path in ("/all", "/conditional", "/selected", "/elsewhere"):
        hooks.answers[path] = lambda _: {}
    conditions = [{"name": "big", "expression": "object.data.size == 'big' && request.userInfo.username != 'x'"}]
    await configure(
        api,
        "ValidatingWebhookConfiguration",
        hooks.hook("/all"),
        hooks.hook("/conditional", matchConditions=conditions),
        hooks.hook("/selected", objectSelector={"matchLabels": {"watched": "yes"}}),
        hooks.hook("/elsewhere", namespaceSelector={"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}),
    )

    async def asked_for(obj: Json) -> set[str]:
        hooks.asked.clear()
        answer = await api.post(MAPS, obj)
        assert answer.code == 201, answer.body
        return {path for path, _ in hooks.asked}

    async def is_known() -> bool:
        found = await asked_for(config_map("probe", size="small"))
        await api.delete(f"{MAPS}/probe")
        return bool(found)

    await eventually(is_known)
    assert await asked_for(config_map("one", size="small")) == {"/all"}
    assert await asked_for(config_map("two", size="big")) == {"/all", "/conditional"}
    labelled = config_map("three", size="small")
    labelled["metadata"]["labels"] = {"watched": "yes"}
    assert await asked_for(labelled) == {"/all", "/selected"}


async def test_a_dry_run_asks_only_webhooks_without_side_effects(api, hooks, eventually):
    hooks.answers["/effects"] = lambda _: {}
    hook = hooks.hook("/effects", admissionReviewVersions=["v1beta1"], sideEffects="NoneOnDryRun")
    await configure(api, "ValidatingWebhookConfiguration", hook)

    async def asked() -> bool:
        assert (await api.post(f"{MAPS}?dryRun=All", config_map("one"))).code == 201
        return bool(hooks.asked)

    await eventually(asked)
    assert hooks.asked[-1][1]["dryRun"] is True


def rods(hooks: Hooks) -> Json:
    """A definition whose two versions name one field differently."""
    versions = []
    for name, field in (("v1", "size"), ("v2", "length")):
        spec = {"type": "object", "properties": {field: {"type": "integer"}}}
        schema = {"type": "object", "properties": {"spec": spec}}
        version = {"name": name, "served": True, "storage": name == "v1", "schema": {"openAPIV3Schema": schema}}
        versions.append(version)
    webhook = {"clientConfig": hooks.hook("/convert")["clientConfig"], "conversionReviewVersions": ["v1"]}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "rods.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "rods", "kind": "Rod"},
            "versions": versions,
            "conversion": {"strategy": "Webhook", "webhook": webhook},
        },
    }


async def test_a_webhook_converts_between_the_versions_of_a_definition(api, hooks, eventually):
    assert (await api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", rods(hooks))).code == 201
    paths = {name: f"/apis/example.com/{name}/namespaces/default/rods" for name in ("v1", "v2")}

    async def is_served() -> bool:
        return (await api.get(paths["v2"])).code == 200

    await eventually(is_served)
    rod = {"apiVersion": "example.com/v2", "kind": "Rod", "metadata": {"name": "a"}, "spec": {"length": 3}}
    created = await api.post(paths["v2"], rod)
    assert created.code == 201, created.body
    assert (await api.get(f"{paths['v1']}/a")).body["spec"] == {"size": 3}
    assert (await api.get(f"{paths['v2']}/a")).body["spec"] == {"length": 3}
    changed = await api.merge(f"{paths['v2']}/a", {"spec": {"length": 4}})
    assert changed.body["spec"] == {"length": 4}
    listed = await api.get(paths["v1"])
    assert [item["spec"] for item in listed.body["items"]] == [{"size": 4}]

    resized = rod | {"apiVersion": "example.com/v1", "spec": {"size": 5}}
    target = f"{paths['v1']}/a?fieldManager=other"
    refused = await api.request("PATCH", target, resized, content_type="application/apply-patch+yaml")
    assert refused.body["message"].endswith('conflict with "test" using example.com/v2: .spec.length')


async def test_a_webhook_sees_the_version_that_its_rules_name(api, hooks, eventually):
    await api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", rods(hooks))
    path = "/apis/example.com/v2/namespaces/default/rods"
    hooks.answers["/grow"] = lambda asked: patch(
        {"op": "replace", "path": "/spec/size", "value": asked["object"]["spec"]["size"] + 1}
    )
    rule = {"operations": ["CREATE"], "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["rods"]}
    await configure(api, "MutatingWebhookConfiguration", hooks.hook("/grow", rules=[rule]))
    rod = {"apiVersion": "example.com/v2", "kind": "Rod", "metadata": {"name": "a"}, "spec": {"length": 3}}

    async def has_grown() -> bool:
        created = await api.post(path, rod)
        await api.delete(f"{path}/a")
        return created.code == 201 and created.body["spec"] == {"length": 4}

    await eventually(has_grown)
    request = next(asked for name, asked in hooks.asked if name == "/grow")
    assert (request["kind"]["version"], request["requestKind"]["version"]) == ("v1", "v2")
