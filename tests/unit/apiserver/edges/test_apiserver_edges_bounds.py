"""What one client may ask for without keeping the server from others, and numbers beyond all bounds."""

import pytest

from sextant._shared.kube.apimachinery.schema import compile_schema

pytestmark = pytest.mark.slow

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"


async def test_a_body_of_unknown_fields_costs_no_more_than_it_is_long(api):
    """Each was looked for among all warnings so far: three megabytes of them stopped the server for minutes."""
    body = {"metadata": {"name": "c"}, **{f"unknown{number}": "" for number in range(120_000)}}
    made = await api.post(CONFIG_MAPS, body)
    assert made.code == 201
    assert 10 <= len(made.warnings) <= 100
    assert made.warnings[0] == '299 - "unknown field \\"unknown0\\""'
    strict = await api.post(f"{CONFIG_MAPS}?fieldValidation=Strict", body)
    assert strict.code == 400
    assert 'unknown field "unknown10"' in strict.body["message"]
    assert len(strict.body["message"]) < 100_000


async def test_a_service_of_many_ports_is_refused_or_taken_soon(api):
    ports = [{"name": f"p{number}", "port": 1 + number} for number in range(20_000)]
    body = {"metadata": {"name": "s"}, "spec": {"ports": [*ports, ports[5] | {"name": "again"}]}}
    answer = await api.post("/api/v1/namespaces/default/services", body)
    assert answer.code == 422
    assert 'spec.ports[20000]: Duplicate value: {"port":6,"protocol":"TCP"}' in answer.body["message"]


def test_a_problem_in_every_value_costs_no_more_than_the_values():
    schema = compile_schema({"type": "array", "items": {"type": "integer"}})
    assert len(schema.validate(["x"] * 100_000)) == 100_000


@pytest.mark.parametrize(
    ("query", "code", "text"),
    [
        ("limit=" + "9" * 5000, 400, "value out of range"),
        ("limit=x", 400, "invalid syntax"),
        ("limit=%D9%A1", 400, "invalid syntax"),
        ("timeoutSeconds=" + "9" * 400, 400, "value out of range"),
        ("resourceVersion=" + "9" * 5000, 422, "value out of range"),
        ("limit=-1", 200, ""),
    ],
)
async def test_numbers_of_queries(api, query, code, text):
    answer = await api.get(f"{CONFIG_MAPS}?{query}")
    assert answer.code == code, answer.body
    assert text in answer.body.get("message", "")


async def test_a_pod_with_an_endless_grace_period_can_be_deleted(api):
    """Its end lay outside the calendar: deleting it failed, and so did deleting its namespace."""
    await api.post("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    spec = {"nodeName": "n", "containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 10**18}
    assert (await api.post(PODS, {"metadata": {"name": "p"}, "spec": spec})).code == 201
    marked = await api.delete(f"{PODS}/p")
    assert marked.code == 200, marked.body
    assert marked.body["metadata"]["deletionTimestamp"] == "9999-12-31T23:59:59Z"
    sooner = await api.request("DELETE", f"{PODS}/p", {"gracePeriodSeconds": 5})
    assert sooner.code == 200, sooner.body
    assert (await api.request("DELETE", f"{PODS}/p", {"gracePeriodSeconds": 0})).code == 200
    assert (await api.get(f"{PODS}/p")).code == 404
