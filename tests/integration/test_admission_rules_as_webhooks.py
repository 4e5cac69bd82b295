"""One admission rule gives the same results inside the API server and behind an operator's webhook."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.apimachinery.admission import DeniedError, admission_rule
from sextant._shared.kube.apimachinery.cel import compile_expression
from sextant._shared.kube.apimachinery.cel.types import DYN
from sextant._shared.kube.apimachinery.status import StatusError, service_unavailable
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.resources import CONFIGMAPS, PODS, SECRETS, SERVICEACCOUNTS
from tests.support.apiservers import bare_cluster

pytestmark = pytest.mark.ci

POD = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}


@pytest.fixture(params=["inside", "webhook"])
def checked_by(request):
    """A function that starts a cluster in which a rule applies."""

    @asynccontextmanager
    async def start(rule, **settings):
        if request.param == "inside":
            async with bare_cluster(admission_rules=[rule], admission_settings={rule.type: settings}) as cluster:
                yield cluster
            return
        app = Operator("harbour")
        app.add_rule(rule, settings=settings)
        async with bare_cluster() as cluster, app.serving(cluster.client()):
            yield cluster

    return start


@dataclass
class Stamp:
    text: str = "default"


async def is_unstamped(obj, namespace, objects):
    return obj["metadata"]["name"] != "skipped"


@admission_rule("configmaps", "secrets", mutating=True, config=Stamp, timeout_seconds=1, when=is_unstamped)
async def stamp(review):
    match review.name:
        case "denied":
            raise DeniedError("not this one")
        case "busy":
            raise service_unavailable("later")
        case "broken":
            raise ValueError("a password")
        case "slow":
            await asyncio.Event().wait()
    review.state.setdefault("names", set()).add(review.name)
    review.object["metadata"]["labels"] = {"stamp": review.config.text, "count": str(len(review.state["names"]))}


async def test_it_mutates_and_refuses(checked_by):
    async with checked_by(stamp, text="mine") as cluster:

        async def labels(resource, name):
            created = await cluster.client().create(resource, {"metadata": {"name": name}}, "default")
            return created["metadata"].get("labels")

        assert await labels(CONFIGMAPS, "a") == {"stamp": "mine", "count": "1"}
        assert await labels(SECRETS, "b") == {"stamp": "mine", "count": "2"}
        assert await labels(SECRETS, "skipped") is None
        for name, code, ending in [
            ("denied", 403, "denied the request: not this one"),
            ("busy", 503, "later"),
            ("broken", 500, 'admission rule "stamp" failed: ValueError'),
            ("slow", 500, 'admission rule "stamp" failed: TimeoutError'),
        ]:
            with pytest.raises(StatusError, match=f"{ending}$") as refusal:
                await labels(CONFIGMAPS, name)
            assert refusal.value.code == code


async def test_it_sees_the_request_and_the_clusters_objects(checked_by):
    @admission_rule("pods/*", operations=("CREATE", "DELETE", "CONNECT"))
    async def tell(review):
        if review.user == "visitor":
            objects = review.objects
            [account] = await objects.list("", "serviceaccounts", "default")
            assert account == await objects.find("", "serviceaccounts", "default", "default")
            assert await objects.find("", "serviceaccounts", "default", "absent") is None
            assert await objects.list("example.com", "unserved") == []
            seen = (review.operation, review.resource, review.namespace, review.name, review.object["kind"])
            raise DeniedError(" ".join([*seen, f"old={review.old is not None}", f"dry={review.dry_run}"]))

    async with checked_by(tell) as cluster:
        await cluster.client().create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        await cluster.client().create(PODS, POD, "default")
        binding = {"metadata": {"name": "p"}, "target": {"name": "n"}}
        for method, path, body, seen in [
            ("DELETE", "p?dryRun=All", None, "DELETE pods default p Pod old=True dry=True"),
            ("POST", "p/binding", binding, "CREATE pods/binding default p Binding old=False dry=False"),
            ("POST", "p/exec", None, "CONNECT pods/exec default p PodExecOptions old=False dry=False"),
        ]:
            with pytest.raises(StatusError, match=f"{seen}$"):
                await cluster.client("visitor").call(method, f"{PODS.path('default')}/{path}", body=body)


async def test_a_webhook_that_may_not_read_refuses_and_names_the_remedy():
    @admission_rule("configmaps")
    async def curious(review):
        await review.objects.list("apps", "deployments")

    app = Operator("harbour")
    app.add_rule(curious)
    async with bare_cluster() as cluster:
        [hook] = app._webhooks.hooks
        asked = {"operation": "CREATE", "resource": {"resource": "configmaps"}, "object": {"metadata": {}}}
        response = await hook.review(asked, cluster.client("harbour", ("system:authenticated",)))
    assert response["allowed"] is False
    assert response["status"]["message"].endswith("may not read deployments.apps: add it to reads= of add_rule")


@pytest.mark.parametrize(
    ("subresource", "name", "obj", "is_checked"),
    [
        ("binding", "harbour-5d-x", {"metadata": {}}, False),
        ("binding", "web", {"metadata": {}}, True),
        ("exec", "harbour-5d-x", {}, True),
    ],
)
def test_only_the_binding_of_the_webhooks_own_pods_is_not_checked(subresource, name, obj, is_checked):
    app = Operator("harbour")
    app.add_rule(admission_rule("pods/*", name="all")(print))
    [configuration] = [one for one in app.deployment_manifests("image") if "webhooks" in one]
    [condition] = configuration["webhooks"][0]["matchConditions"]
    values = {
        "request": {"namespace": "default", "name": name, "subResource": subresource},
        "object": obj,
        "oldObject": None,
    }
    assert compile_expression(condition["expression"], dict.fromkeys(values, DYN)).evaluate(values) is is_checked


def test_what_cannot_be_a_webhook_is_refused():
    app = Operator("harbour")
    app.add_rule(stamp)
    with pytest.raises(ValueError, match="has a webhook /mutate/configmaps/stamp already"):
        app.add_rule(stamp)
    with pytest.raises(ValueError, match="name the rule's resources"):
        app.add_rule(admission_rule("*/*")(print))
    with pytest.raises(TypeError, match="decorate the function with @admission_rule"):
        app.add_rule(print)
    with pytest.raises(ConfigError, match=r"unknown keys \['txet'\]"):
        Operator("harbour").add_rule(stamp, settings={"txet": "a"})
