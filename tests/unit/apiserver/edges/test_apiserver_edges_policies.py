"""Admission policies on a whole API server: what they refuse, warn of and change."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest

pytestmark = pytest.mark.slow

Json = dict[str, Any]
MAPS = "/api/v1/namespaces/default/configmaps"
PATH = "/apis/admissionregistration.k8s.io/v1"
RULE = {"operations": ["CREATE", "UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}


def config_map(name: str, labels: Json | None = None, **data: str) -> Json:
    metadata = {"name": name} | ({"labels": labels} if labels else {})
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


async def install(api: Any, kind: str, spec: Json, **binding: Any) -> None:
    """A policy about ConfigMaps, and its binding."""
    body = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "p"}}
    plural = f"{kind.lower().removesuffix('y')}ies"
    answer = await api.post(f"{PATH}/{plural}", body | {"spec": {"matchConstraints": {"resourceRules": [RULE]}} | spec})
    assert (answer.code, answer.warnings) == (201, []), answer.body
    body |= {"kind": f"{kind}Binding", "metadata": {"name": "b"}, "spec": {"policyName": "p"} | binding}
    answer = await api.post(f"{PATH}/{kind.lower()}bindings", body)
    assert answer.code == 201, answer.body


@pytest.fixture
def until(api: Any, eventually: Callable[..., Awaitable[None]]) -> Callable[..., Awaitable[Any]]:
    """Create a ConfigMap again and again until the answer is as wished: policies are heard of a moment later."""

    async def wait(obj: Json, wished: Callable[[Any], bool]) -> Any:
        found: list[Any] = []

        async def is_there() -> bool:
            found.append(await api.post(MAPS, obj))
            await api.delete(f"{MAPS}/{obj['metadata']['name']}")
            return wished(found[-1])

        await eventually(is_there)
        return found[-1]

    return wait


async def test_a_policy_refuses_in_the_words_of_its_rule(api, until):
    validations = [
        {"expression": "variables.size <= 3", "messageExpression": "'%d is more than 3'.format([variables.size])"},
        {"expression": "!has(object.data.secret)", "message": "no secrets", "reason": "Forbidden"},
    ]
    variables = [{"name": "size", "expression": "int(object.data.size)"}]
    conditions = [
        {"name": "named", "expression": "namespaceObject.metadata.name == 'default' && has(object.data.size)"}
    ]
    spec = {"validations": validations, "variables": variables, "matchConditions": conditions[:0]}
    await install(api, "ValidatingAdmissionPolicy", spec, validationActions=["Deny"])

    refused = await until(config_map("a", size="4"), lambda answer: answer.code != 201)
    start = "configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: "
    assert (refused.code, refused.body["message"]) == (422, f"{start}4 is more than 3")
    assert refused.body["reason"] == "Invalid"
    refused = await api.post(MAPS, config_map("a", size="1", secret="x"))
    assert (refused.code, refused.body["message"]) == (403, f"{start}no secrets")
    assert (await api.post(MAPS, config_map("a", size="3"))).code == 201
    unclear = await api.post(MAPS, config_map("b"))
    assert unclear.code == 422
    assert "resulted in error: composited variable" in unclear.body["message"]


async def test_a_policy_asks_with_the_parameters_of_its_binding(api, until):
    spec = {
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "validations": [{"expression": "object.data.team == params.data.team"}],
        "matchConditions": [{"name": "has", "expression": "has(object.data) && has(object.data.team)"}],
    }
    reference = {"name": "settings", "parameterNotFoundAction": "Deny"}
    assert (await api.post(MAPS, config_map("settings", team="red"))).code == 201
    await install(api, "ValidatingAdmissionPolicy", spec, paramRef=reference, validationActions=["Warn"])
    warned = await until(config_map("a", team="blue"), lambda answer: bool(answer.warnings))
    assert warned.code == 201
    assert "with binding 'b': failed expression: object.data.team == params.data.team" in warned.warnings[0]
    assert (await api.post(MAPS, config_map("a", team="red"))).warnings == []


async def test_a_policy_changes_objects_by_patches_and_by_applying_a_part(api, until):
    mutations = [
        {
            "patchType": "ApplyConfiguration",
            "applyConfiguration": {
                "expression": "Object{metadata: Object.metadata{labels: Object.metadata.labels{team: 'red'}}}"
            },
        },
        {
            "patchType": "JSONPatch",
            "jsonPatch": {
                "expression": """[
                    JSONPatch{op: 'test', path: '/data/size', value: '1'},
                    JSONPatch{op: 'add', path: '/data/' + jsonpatch.escapeKey('a.b'), value: object.metadata.labels.team}
                ]"""  # noqa: E501
            },
        },
    ]
    spec = {"mutations": mutations, "failurePolicy": "Fail", "reinvocationPolicy": "IfNeeded"}
    await install(api, "MutatingAdmissionPolicy", spec)
    changed = await until(
        config_map("a", {"own": "x"}, size="1"),
        lambda answer: answer.code != 201 or len(answer.body["metadata"]["labels"]) > 1,
    )
    assert changed.code == 201, changed.body["message"]
    assert changed.body["metadata"]["labels"] == {"own": "x", "team": "red"}
    assert changed.body["data"] == {"size": "1", "a.b": "red"}
    other = await api.post(MAPS, config_map("a", size="2"))
    assert other.body["data"] == {"size": "2"}


async def test_expressions_may_ask_what_the_sender_may_do(api, until):
    allowed = "authorizer.group('').resource('secrets').namespace('default').check('get').allowed()"
    own = "authorizer.requestResource.check('create').allowed()"
    spec = {"validations": [{"expression": f"{allowed} && {own}", "message": "may not read secrets"}]}
    await install(api, "ValidatingAdmissionPolicy", spec, validationActions=["Deny"])
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "maps"}}
    role["rules"] = [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["*"]}]
    await api.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", role)
    binding = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "maps"}}
    binding["roleRef"] = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "maps"}
    binding["subjects"] = [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann"}]
    await api.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)
    ann = api.as_user("ann", "system:authenticated")

    async def refused() -> bool:
        answer = await ann.post(MAPS, config_map("a"))
        return "may not read secrets" in answer.body.get("message", "")

    await until(config_map("b"), lambda answer: answer.code == 201)
    for _ in range(100):
        if await refused():
            break
        await ann.delete(f"{MAPS}/a")
    assert await refused()


async def test_a_policy_sees_webhook_configurations_but_no_policies(api, eventually):
    rule = {**RULE, "apiGroups": ["admissionregistration.k8s.io"], "resources": ["*"]}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    await install(api, "ValidatingAdmissionPolicy", spec, validationActions=["Deny"])
    body = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"generateName": "a"}}

    async def is_refused() -> bool:
        webhooks = body | {"kind": "ValidatingWebhookConfiguration"}
        return "denied request" in (await api.post(f"{PATH}/validatingwebhookconfigurations", webhooks)).body.get(
            "message", ""
        )

    await eventually(is_refused)
    policy = body | {"kind": "ValidatingAdmissionPolicy", "spec": spec}
    assert (await api.post(f"{PATH}/validatingadmissionpolicies", policy)).code == 201
