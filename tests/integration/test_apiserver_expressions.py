"""What is refused of expressions before they run, what updates may keep, and a conversion webhook that fails."""

import asyncio
import base64
import threading

import orjson
import pytest

from sextant._shared.kube.apimachinery.cel import Budget, CostLimitError, EvaluationError, compile_expression
from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, CUSTOMRESOURCEDEFINITIONS, PODS, ResourceType
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.apiserver.crd.rulechecks import check_definition
from sextant._systems.kubernetes.apiserver.crd.serving import CompiledVersion
from sextant._systems.kubernetes.apiserver.objects.cel_timeslices import run_in_slices
from tests.support.apiservers import CLOCK, bare_cluster, eventually, https_server

TEXT, SHORT = {"type": "string"}, {"type": "string", "maxLength": 2}
ADMISSION = "/apis/admissionregistration.k8s.io/v1"


def ruled(schema, rule):
    return {**schema, "x-kubernetes-validations": [{"rule": rule}]}


def array(items, **more):
    return {"type": "array", "items": items, **more}


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        (ruled(array(TEXT), "self.all(a, self.all(b, a != b))"), "exceeds budget by factor of more than 100x"),
        (ruled(array(SHORT, maxItems=100), "self.all(a, self.all(b, a != b))"), ""),
        (array(ruled(TEXT, "self.contains('a')")), "estimated rule cost exceeds budget"),
        (array(ruled(SHORT, "self == oldSelf"), maxItems=9), "uncorrelatable portion"),
        (ruled({"type": "object", "properties": {"namespace": TEXT}}, "self.namespace == self.__namespace__"), ""),
    ],
)
def test_rules_are_checked_with_their_definition(schema, message):
    errors = list(check_definition(schema, Path("schema")))
    assert message in errors[0].detail if message else not errors


@pytest.mark.parametrize(
    "source",
    [
        "['bb', 'a'].sortBy(x, x.size()) == ['a', 'bb']",
        "type(ip('192.0.2.1')) == net.IP",
        "type(duration('1s')) == google.protobuf.Duration",
        "'ab'.indexOf('a', 9) == -1 && 'ab'.lastIndexOf('', 9) == 2",
        "!optional.ofNonZeroValue(duration('0s')).hasValue()",
    ],
)
def test_what_holds(source):
    assert compile_expression(source, {}).evaluate({}) is True


@pytest.mark.parametrize(
    ("change", "refused"),
    [
        ({"set": ["b", "a"], "map": {"a": "long", "b": "ok"}}, []),
        ({"map": {"a": "long", "a.b": "long"}}, ["map.a.b", "<nil>"]),
        ({"list": ["long", "ok"]}, ["list[0]", "<nil>"]),
        ({"set": ["a"]}, ["set"]),
        ({"atomic": {"a": "y"}}, ["atomic.a"]),
    ],
)
def test_an_update_answers_for_what_it_changes(change, refused):
    properties = {
        "map": {"type": "object", "additionalProperties": SHORT},
        "list": array(SHORT),
        "set": ruled(array(SHORT) | {"x-kubernetes-list-type": "set"}, "self == oldSelf"),
        "atomic": {
            "type": "object",
            "x-kubernetes-map-type": "atomic",
            "properties": {"a": ruled(SHORT, "self == oldSelf")},
        },
    }
    version = CompiledVersion({"schema": {"openAPIV3Schema": {"type": "object", "properties": properties}}})
    old = {"map": {"a": "long"}, "list": ["long"], "set": ["a", "b"], "atomic": {"a": "x"}}
    new = old | change
    assert [error.field for error in version.broken_rules(new, old, version.schema().validate(new))] == refused


async def test_policies_are_compiled_and_checked_against_the_types_they_match():
    def policy(source):
        rule = {"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["deployments"]}
        spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": source}]}
        return call("POST", f"{ADMISSION}/validatingadmissionpolicies", body={"metadata": {"name": "p"}, "spec": spec})

    async def warnings():
        status = (await call("GET", f"{ADMISSION}/validatingadmissionpolicies/p")).get("status")
        assert status
        return status["typeChecking"]["expressionWarnings"]

    async with bare_cluster() as cluster:
        call = cluster.client().call
        for source, message in (("a b", "compilation failed"), ("1", "must evaluate to bool")):
            with pytest.raises(StatusError, match=message):
                await policy(source)
        await policy("object.metadata.labels.a == 'b' && object.spec.replicas > '1'")
        (warning,) = await eventually(warnings)
        assert warning["fieldRef"] == "spec.validations[0].expression"
        assert warning["warning"].startswith(
            "apps/v1, Kind=Deployment: ERROR: <input>:1:57: found no matching overload"
        )


async def test_an_audit_annotation_is_a_string_or_null():
    def policy(source):
        rule = {"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["deployments"]}
        notes = [{"key": "k", "valueExpression": source}]
        spec = {"matchConstraints": {"resourceRules": [rule]}, "auditAnnotations": notes}
        body = {"metadata": {"generateName": "p"}, "spec": spec}
        return cluster.client().call("POST", f"{ADMISSION}/validatingadmissionpolicies", body=body)

    async with bare_cluster() as cluster:
        for source in ("'a'", "null", "object.metadata.name"):
            await policy(source)
        with pytest.raises(StatusError, match=r"must evaluate to one of \[string null_type\] but got int"):
            await policy("1")


async def test_a_failing_conversion_webhook_costs_only_its_kind_and_only_while_it_fails(tmp_path):
    async def convert(request):
        assert request.path == "/convert"
        review = orjson.loads(await request.body(1 << 20))
        asked = review.pop("request")
        objects = [{**one, "apiVersion": asked["desiredAPIVersion"]} for one in asked["objects"]]
        review["response"] = {"uid": asked["uid"], "result": {"status": "Success"}, "convertedObjects": objects}
        return Response(code, body=orjson.dumps(review))

    code, (first, second) = 500, (ResourceType("a.example", one, "ws", "W", namespaced=False) for one in ("v1", "v2"))
    async with https_server(tmp_path, convert) as hook, bare_cluster() as cluster:
        client, schema = cluster.client(), {"openAPIV3Schema": {"type": "object"}}
        # As envtest configures it: the server's own certificate for an authority, and a double slash.
        leaf = base64.b64encode((tmp_path / "served/apiserver.crt").read_bytes()).decode()
        webhook = {
            "conversionReviewVersions": ["v1"],
            "clientConfig": {"url": f"{hook.url}//convert", "caBundle": leaf},
        }
        spec = {
            "group": "a.example",
            "scope": "Cluster",
            "names": {"kind": "W", "plural": "ws"},
            "versions": [
                {"name": one, "served": True, "storage": one == "v1", "schema": schema} for one in ("v1", "v2")
            ],
            "conversion": {"strategy": "Webhook", "webhook": webhook},
        }
        await client.create(CUSTOMRESOURCEDEFINITIONS, {"metadata": {"name": "ws.a.example"}, "spec": spec})
        await eventually(
            client.create, first, {"apiVersion": first.api_version, "kind": "W", "metadata": {"name": "w"}}
        )
        assert len((await client.list(first))["items"]) == 1
        with pytest.raises(StatusError, match="conversion webhook"):
            await client.list(second)
        await client.list(PODS)
        code = 200
        assert (await eventually(client.list, second))["items"][0]["apiVersion"] == second.api_version
        watch = await client.watch(second)
        code = 500
        await client.patch(first, "w", {"metadata": {"labels": {"a": "b"}}})
        assert [event.type async for batch in watch.batches() for event in batch] == ["ADDED"]
        await eventually(client.list, first)


async def test_costly_work_lets_others_run_and_ends_with_its_caller():
    program = compile_expression("lists.range(100).all(a, lists.range(100).all(b, a + b >= 0))", {})
    budget = Budget()
    task = asyncio.ensure_future(run_in_slices(lambda: program.evaluate({}, budget)))
    await CLOCK.sleep(0)
    assert 0 < Budget().left - budget.left < 20_000
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not [one for one in threading.enumerate() if one.name.startswith("timeslices")]
    assert await run_in_slices(lambda: program.evaluate({})) is True
    with pytest.raises(CostLimitError):
        await run_in_slices(lambda: program.evaluate({}, Budget(20_000)))


async def enforce(client, source, rule, **constraints):
    spec = {"matchConstraints": {"resourceRules": [rule], **constraints}, "validations": [{"expression": source}]}
    for plural, one in (("policies", spec), ("policybindings", {"policyName": "p", "validationActions": ["Deny"]})):
        path = f"{ADMISSION}/validatingadmission{plural}"
        await client.call("POST", path, body={"metadata": {"name": "p"}, "spec": one})
        await client.call("GET", path)


async def test_others_are_answered_while_a_policy_works_through_a_large_object():
    def create(keys):
        data = {str(key): "" for key in range(keys)}
        return client.create(CONFIGMAPS, {"metadata": {"name": f"c{keys}"}, "data": data}, "default")

    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}
    source = "object.data.all(a, object.data.all(b, a + b != '')) && authorizer.path('/a').check('get').allowed()"
    async with bare_cluster() as cluster:
        client, answered = cluster.client(), 0
        await enforce(client, source, rule)
        await create(50)
        bomb = asyncio.ensure_future(create(500))  # too few keys for the cost to be foreseen
        while not bomb.done():
            await client.request("GET", "/livez")
            await CLOCK.sleep(0)
            answered += 1
        assert "cost limit exceeded" in str(bomb.exception())
        assert answered > 20


async def test_what_a_policy_excludes_is_excluded_in_every_version():
    def create(name):
        spec = {"maxReplicas": 1, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}}
        path = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers"
        return cluster.client().call("POST", path, body={"metadata": {"name": name}, "spec": spec})

    rule = {"apiGroups": ["autoscaling"], "apiVersions": ["v2"], "operations": ["*"], "resources": ["*"]}
    async with bare_cluster() as cluster:
        await enforce(cluster.client(), "false", rule, excludeResourceRules=[{**rule, "resourceNames": ["spared"]}])
        await create("spared")
        with pytest.raises(StatusError, match="failed expression"):
            await create("other")


def test_a_stored_rule_that_does_not_compile_refuses_only_changes_of_its_field():
    schema = {"type": "object", "properties": {"a": ruled(TEXT, "(("), "b": TEXT}}
    version = CompiledVersion({"schema": {"openAPIV3Schema": schema}})
    assert version.broken_rules({"a": "x", "b": "y"}, {"a": "x"}, []) == []
    (error,) = version.broken_rules({"a": "y"}, {"a": "x"}, [])
    assert error.detail.startswith("rule compile error: ")


@pytest.mark.parametrize("source", ["[1][dyn(double('NaN'))]", "[1][dyn(1.0 / 0.0)]", "{dyn([1]): 2}"])
def test_what_is_no_key_is_an_error_of_the_expression(source):
    with pytest.raises(EvaluationError):
        compile_expression(source, {}).evaluate({})
