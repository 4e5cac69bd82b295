"""Admission rules of other packages, and that every way to change something passes them."""

import asyncio
import re
from dataclasses import dataclass
from pathlib import Path

import pytest

from sextant._shared.kube.apimachinery.admission import DeniedError, admission_rule
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.apiservers import eventually

PAGE = Path(__file__).parents[2] / "docs/reference/extension-points.md"
HERE = "/api/v1/namespaces/default"
POD = {"metadata": {"name": "p", "labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}


def cluster_with(*rules, **settings):
    return Cluster(ClusterOptions((), scheduler=False, admission_rules=rules, admission_settings=settings))


async def test_the_documented_rule_runs_once_its_package_is_installed(tmp_path, monkeypatch):
    (tmp_path / "coast_rules.py").write_text(
        re.search(r"## Admission rules.*?```python(.*?)```", PAGE.read_text(), re.DOTALL)[1]
    )
    (info := tmp_path / "coast_rules-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: coast-rules\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[sextant.factories]\nadmission/owned = coast_rules:owned\n")
    monkeypatch.syspath_prepend(tmp_path)
    options = ClusterOptions(scheduler=False, listen=True, admission_settings={"owned": {"label": "owner"}})
    async with Cluster(options) as cluster:
        call, labelled = cluster.client().call, {"metadata": {"name": "a", "labels": {"owner": "x"}}}
        await call("POST", "/api/v1/namespaces", body=labelled)
        await call("POST", "/api/v1/namespaces/a/configmaps", body=labelled)
        with pytest.raises(StatusError, match='rule "owned" denied the request: the label owner is required'):
            await call("POST", "/api/v1/namespaces/a/configmaps", body={"metadata": {"name": "b"}})
        await eventually(call, "GET", "/api/v1/namespaces/a/configmaps/kube-root-ca.crt")


@pytest.mark.parametrize("mutating", [False, True])
async def test_no_path_bypasses_admission(mutating):
    @admission_rule("*/*", operations=("CREATE", "UPDATE", "DELETE", "CONNECT"), mutating=mutating)
    def closed(review):
        if review.user == "visitor":
            raise DeniedError(f"{review.operation} {review.resource} {review.object['kind']}")

    binding = {"metadata": {"name": "p"}, "target": {"name": "n"}}
    async with cluster_with(closed) as cluster:
        call = cluster.client().call
        await call("POST", f"{HERE}/serviceaccounts", body={"metadata": {"name": "default"}})
        pod = await call("POST", f"{HERE}/pods", body=POD)
        await call(
            "POST", f"{HERE}/replicationcontrollers", body={"metadata": {"name": "r"}, "spec": {"template": POD}}
        )
        for method, path, body, seen in [
            ("DELETE", "pods/p", None, "DELETE pods Pod"),
            ("DELETE", "pods", None, "DELETE pods Pod"),
            ("PUT", "pods/p/status", pod, "UPDATE pods/status Pod"),
            ("POST", "pods/p/binding", binding, "CREATE pods/binding Binding"),
            ("POST", "bindings", binding, "CREATE pods/binding Binding"),
            ("POST", "pods/p/eviction", {"metadata": {"name": "p"}}, "CREATE pods/eviction Eviction"),
            ("POST", "serviceaccounts/default/token", {"spec": {}}, "CREATE serviceaccounts/token TokenRequest"),
            (
                "PUT",
                "replicationcontrollers/r/scale",
                {"metadata": {"name": "r"}},
                "UPDATE replicationcontrollers/scale Scale",
            ),
            ("POST", "pods/p/exec", None, "CONNECT pods/exec PodExecOptions"),
            ("GET", "pods/p/attach", None, "CONNECT pods/attach PodAttachOptions"),
            ("GET", "pods/p/portforward", None, "CONNECT pods/portforward PodPortForwardOptions"),
            ("GET", "pods/p/proxy/x", None, "CONNECT pods/proxy PodProxyOptions"),
        ]:
            with pytest.raises(StatusError, match=f"{seen}$"):
                await cluster.client("visitor").call(method, f"{HERE}/{path}", body=body)


@dataclass
class Stamp:
    text: str = "default"


@admission_rule("secrets", mutating=True, config=Stamp, timeout_seconds=0.05)
async def stamp(review):
    if review.name == "slow":
        await asyncio.Event().wait()
    review.object["metadata"] |= {"labels": {"stamp": review.config.text}, "uid": "forged"}
    if review.name == "moved":
        review.object["metadata"]["namespace"] = "kube-system"


@admission_rule("secrets")
def picky(review):
    if review.name == "denied":
        raise DeniedError("no")


async def test_a_rule_changes_only_what_it_may_and_refusals_cost_no_quota():
    async with cluster_with(stamp, picky, stamp={"text": "mine"}) as cluster:
        call = cluster.client().call
        await call(
            "POST", f"{HERE}/resourcequotas", body={"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "1"}}}
        )
        for name, words in [("slow", "TimeoutError"), ("moved", "may not change"), ("denied", "request: no")]:
            with pytest.raises(StatusError, match=words):
                await call("POST", f"{HERE}/secrets", body={"metadata": {"name": name}})
        made = await call("POST", f"{HERE}/secrets", body={"metadata": {"name": "good"}})
        assert made["metadata"]["labels"] == {"stamp": "mine"}
        assert made["metadata"]["uid"] != "forged"
        with pytest.raises(StatusError, match="exceeded quota"):
            await call("POST", f"{HERE}/secrets", body={"metadata": {"name": "second"}})


async def test_settings_that_no_plugin_reads_are_warned_of(caplog):
    settings = {
        "ResourceQuota": {"kind": "ResourceQuotaConfiguration", "limitedResources": [{"resource": "pods"}]},
        "LimitRanger": {"strict": True},
        "PodNodeSelector": {"podNodeSelectorPluginConfig": {"default": "a=b"}},
    }
    async with cluster_with(**settings):
        warnings = [text for text in caplog.messages if "admission plugin" in text]
    assert warnings == ["admission plugin LimitRanger has no settings on this server; ignoring strict"]


async def test_a_failed_rule_names_the_missing_field_but_no_data():
    @admission_rule("configmaps", mutating=True)
    def label(review):
        metadata = review.object["metadata"]
        metadata["labels"] = {"copy": metadata[review.object["data"]["field"]]}

    async with cluster_with(label) as cluster:
        for data, ending in [
            ({"field": "uid"}, ": metadata.uid is missing; .* validating rule"),
            ({"field": "name"}, ": metadata.name is missing; .* validating rule"),
            ({"other": ""}, ': the field "field" is missing'),
            ({"field": "hunter2"}, ""),
        ]:
            body = {"metadata": {"generateName": "a-"}, "data": data}
            with pytest.raises(StatusError, match=f'admission rule "label" failed: KeyError{ending}$'):
                await cluster.client().call("POST", f"{HERE}/configmaps", body=body)
