"""Lists, pages, selectors, revisions and the forms of replies."""

import gzip

import pytest

from sextant._systems.etcd.engine import RangeRequest
from sextant._systems.kubernetes.apiserver.cache.listing import decode_continue, encode_continue
from sextant._systems.kubernetes.apiserver.request.negotiation import negotiate, parse_accept

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
PARTIAL = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"


def names(reply):
    return [item["metadata"]["name"] for item in reply.json["items"]]


async def test_lists_one_namespace_or_all(api):
    await api.config_map("a")
    await api.config_map("b", namespace="other")
    assert names(await api.get(CONFIG_MAPS)) == ["a"]
    everything = (await api.get("/api/v1/configmaps")).json
    assert [item["metadata"]["name"] for item in everything["items"]] == ["a", "b"]
    assert everything["kind"], everything["apiVersion"] == ("ConfigMapList", "v1")
    newest = max(int(item["metadata"]["resourceVersion"]) for item in everything["items"])
    assert int(everything["metadata"]["resourceVersion"]) >= newest


@pytest.mark.slow
async def test_a_list_sees_what_was_just_written(api):
    for n in range(30):
        await api.config_map(f"c{n}")
        assert len((await api.get(CONFIG_MAPS)).json["items"]) == n + 1


async def test_selectors(api):
    for name, tier in (("a", "web"), ("b", "db"), ("c", None)):
        await api.config_map(name, **({"labels": {"tier": tier}} if tier else {}))
    cases = {
        "tier=web": ["a"],
        "tier!=web": ["b", "c"],
        "tier in (web,db)": ["a", "b"],
        "!tier": ["c"],
        "tier": ["a", "b"],
    }
    for selector, found in cases.items():
        assert names(await api.get(f"{CONFIG_MAPS}?labelSelector={selector.replace(' ', '%20')}")) == found
    assert names(await api.get(f"{CONFIG_MAPS}?fieldSelector=metadata.name=b")) == ["b"]
    assert names(await api.get("/api/v1/configmaps?fieldSelector=metadata.name=b,metadata.namespace=other")) == []
    assert names(await api.get(f"{CONFIG_MAPS}?fieldSelector=metadata.name!=b")) == ["a", "c"]
    refused = await api.get(f"{CONFIG_MAPS}?fieldSelector=data.a=b")
    assert (refused.status, refused.message) == (400, "field label not supported: data.a")
    assert (await api.get(f"{CONFIG_MAPS}?labelSelector=a%20in")).status == 400


@pytest.mark.parametrize(
    "query", ["", "&labelSelector=even=true", "&resourceVersion=0&resourceVersionMatch=NotOlderThan"]
)
async def test_pages_add_up_to_the_list(api, query):
    for n in range(7):
        await api.config_map(f"c{n}", labels={"even": str(n % 2 == 0).lower()})
    whole = names(await api.get(f"{CONFIG_MAPS}?{query.removeprefix('&')}"))
    page = await api.get(f"{CONFIG_MAPS}?limit=2{query}")
    collected, revision = names(page), page.json["metadata"]["resourceVersion"]
    await api.config_map("zzz", labels={"even": "true"})  # after the first page: not part of this list
    while token := page.json["metadata"].get("continue"):
        selector = query if "label" in query else ""
        page = await api.get(f"{CONFIG_MAPS}?limit=2&continue={token}{selector}")
        assert page.status == 200, page.body
        assert page.json["metadata"]["resourceVersion"] == revision
        collected += names(page)
    assert collected == whole


async def test_remaining_item_count(api):
    for n in range(5):
        await api.config_map(f"c{n}")
    first = (await api.get(f"{CONFIG_MAPS}?limit=2")).json["metadata"]
    assert first["remainingItemCount"] == 3
    second = (await api.get(f"{CONFIG_MAPS}?limit=2&continue={first['continue']}")).json["metadata"]
    assert second["remainingItemCount"] == 1
    filtered = (await api.get(f"{CONFIG_MAPS}?limit=2&labelSelector=!x")).json["metadata"]
    assert "remainingItemCount" not in filtered
    last = (await api.get(f"{CONFIG_MAPS}?limit=2&continue={second['continue']}")).json["metadata"]
    assert "continue" not in last


async def test_an_expired_token_comes_with_a_fresh_one(api):
    for n in range(4):
        await api.config_map(f"c{n}")
    token = (await api.get(f"{CONFIG_MAPS}?limit=2")).json["metadata"]["continue"]
    await api.config_map("c9")
    revision = (await api.server.engine.range(RangeRequest(b"\0"))).revision
    await api.server.engine.compact(revision)
    expired = await api.get(f"{CONFIG_MAPS}?limit=2&continue={token}")
    assert (expired.status, expired.json["reason"]) == (410, "Expired")
    assert expired.message.startswith("The provided continue parameter is too old")
    rest = await api.get(f"{CONFIG_MAPS}?limit=5&continue={expired.json['metadata']['continue']}")
    assert names(rest) == ["c2", "c3", "c9"]


@pytest.mark.parametrize("token", ["x", "bm9wZQ", encode_continue(1, "/etc"), encode_continue(1, "a/../b")])
async def test_forged_tokens(api, token):
    assert (await api.get(f"{CONFIG_MAPS}?continue={token}")).status == 400


def test_token_round_trip():
    assert decode_continue(encode_continue(5, "default/x\0")) == (5, "default/x\0")


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ("resourceVersionMatch=Exact", 422),
        ("resourceVersionMatch=Sometimes&resourceVersion=1", 422),
        ("resourceVersionMatch=Exact&resourceVersion=0", 422),
        ("resourceVersion=abc", 422),
        ("resourceVersion=0", 200),
        ("resourceVersion=1", 200),
        ("limit=x", 400),
        ("sendInitialEvents=true", 422),
    ],
)
async def test_rules_of_revisions(api, query, status):
    assert (await api.get(f"{CONFIG_MAPS}?{query}")).status == status


async def test_exact_and_future_revisions(api):
    first = (await api.config_map("a"))["metadata"]["resourceVersion"]
    second = (await api.config_map("b"))["metadata"]["resourceVersion"]
    at_first = await api.get(f"{CONFIG_MAPS}?resourceVersion={first}&resourceVersionMatch=Exact")
    assert (names(at_first), at_first.json["metadata"]["resourceVersion"]) == (["a"], first)
    legacy = await api.get(f"{CONFIG_MAPS}?resourceVersion={first}&limit=5")
    assert names(legacy) == ["a"]
    not_older = await api.get(f"{CONFIG_MAPS}?resourceVersion={first}&resourceVersionMatch=NotOlderThan")
    assert names(not_older) == ["a", "b"]
    future = await api.get(f"{CONFIG_MAPS}/a?resourceVersion={int(second) + 1000}")
    assert future.status == 504
    assert future.json["details"]["causes"][0]["reason"] == "ResourceVersionTooLarge"
    assert future.headers.get("retry-after") == "1"


@pytest.mark.slow
async def test_a_list_of_the_future_times_out(api):
    revision = int((await api.config_map("a"))["metadata"]["resourceVersion"]) + 1000
    reply = await api.get(f"{CONFIG_MAPS}?resourceVersion={revision}")
    assert (reply.status, reply.json["reason"]) == (504, "Timeout")
    assert reply.message.startswith(f"Timeout: Too large resource version: {revision}, current: ")


async def test_tables(api):
    await api.config_map("a")
    table = (await api.get(CONFIG_MAPS, accept=TABLE)).json
    assert [column["name"] for column in table["columnDefinitions"]] == ["Name", "Data", "Age"]
    (row,) = table["rows"]
    assert row["cells"][:2] == ["a", 1]
    assert row["object"]["kind"] == "PartialObjectMetadata"
    whole = (await api.get(f"{CONFIG_MAPS}/a?includeObject=Object", accept=TABLE)).json
    assert whole["rows"][0]["object"]["data"] == {"a": "b"}
    none = (await api.get(f"{CONFIG_MAPS}?includeObject=None", accept=TABLE)).json
    assert "object" not in none["rows"][0]
    assert (await api.get(f"{CONFIG_MAPS}?includeObject=Some", accept=TABLE)).status == 400


async def test_metadata_only(api):
    await api.config_map("a")
    partial = (await api.get(CONFIG_MAPS, accept=PARTIAL)).json
    assert partial["kind"] == "PartialObjectMetadataList"
    assert set(partial["items"][0]) == {"kind", "apiVersion", "metadata"}


def test_accept_headers():
    ranges = parse_accept("text/html;q=0.2, application/yaml;q=0.9,application/json; q=0.95")
    assert [clause.type for clause in ranges] == ["application/json", "application/yaml", "text/html"]
    assert negotiate("application/vnd.kubernetes.protobuf, */*", protobuf=False).media_type == "application/json"
    assert negotiate("").media_type == "application/json"
    assert negotiate("application/json;as=Table;v=v9;g=meta.k8s.io,application/yaml", transforms=True).media_type == (
        "application/yaml"
    )


@pytest.mark.slow
async def test_pretty_and_compressed(api):
    await api.config_map("a")
    assert b'\n  "kind"' in (await api.get(f"{CONFIG_MAPS}/a?pretty=true")).body
    assert b'\n  "kind"' in (await api.get(f"{CONFIG_MAPS}/a", user_agent="curl/8")).body
    for n in range(30):
        await api.post(CONFIG_MAPS, {"metadata": {"name": f"big{n}"}, "data": {"k": "x" * 8000}})
    packed = await api.get(CONFIG_MAPS, accept_encoding="gzip")
    assert packed.headers.get("content-encoding") == "gzip"
    assert len(gzip.decompress(packed.body)) > 30 * 8000
    assert not (await api.get(f"{CONFIG_MAPS}/a", accept_encoding="gzip")).headers.get("content-encoding")
    assert not (await api.get(CONFIG_MAPS, accept_encoding="gzip;q=0")).headers.get("content-encoding")


async def test_what_is_not_there(api):
    missing = await api.get(f"{CONFIG_MAPS}/nope")
    assert (missing.status, missing.message) == (404, 'configmaps "nope" not found')
    assert missing.json["details"] == {"name": "nope", "kind": "configmaps"}
    for path in (
        "/nope",
        "/api/v1/nope",
        "/apis/nope/v1/things",
        "/apis/apps/v1/namespaces/default/deployments/x/nope",
    ):
        reply = await api.get(path)
        assert (reply.status, reply.message) == (404, "the server could not find the requested resource")
    assert (await api.post(f"{CONFIG_MAPS}/a", {})).status == 405
    assert (await api.get("/api/v1/namespaces/default/namespaces")).status == 404


async def test_every_reply_names_its_audit(api):
    assert len((await api.get(CONFIG_MAPS)).headers.get("audit-id")) == 36
    assert (await api.get(CONFIG_MAPS, audit_id="mine")).headers.get("audit-id") == "mine"
    assert (await api.get("/nope")).headers.get("audit-id")


async def test_health_and_version(api):
    assert (await api.get("/livez")).body == b"ok"
    verbose = (await api.get("/readyz?verbose")).body.decode()
    assert verbose.startswith("[+]ping ok\n")
    assert verbose.endswith("readyz check passed\n")
    api.server.routes.readiness["late"] = lambda: "not yet"
    failed = await api.get("/readyz")
    assert failed.status == 500
    assert "[-]late failed: reason withheld" in failed.body.decode()
    assert (await api.get("/readyz?exclude=late")).status == 200
    assert (await api.get("/readyz/ping")).status == 200
    assert (await api.get("/readyz/late")).status == 500
    assert (await api.get("/readyz/unknown")).status == 404
    assert (await api.get("/version")).json["minor"].isdigit()
    assert 'apiserver_request_total{code="404"' in (await api.get("/metrics")).body.decode()
