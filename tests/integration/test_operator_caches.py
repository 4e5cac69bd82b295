"""Of a kind that it only owns, an operator caches its own objects, however they were made, and no others."""

import base64
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.controller.custom import CustomResource, crd, resource_type
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS, JOBS, SECRETS
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

MAPS = CONFIGMAPS.path("default")
LABEL = "applied-by.sextant.dev/sites"


@crd(group="example.com")
class Site(CustomResource[dict[str, str], None]):
    pass


def site(name="a", **spec):
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": name}, "spec": spec}


def config_map(name, **metadata):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **metadata}, "data": {"of": name}}


def child_of(owner):
    reference = {"apiVersion": "example.com/v1", "kind": "Site", "name": "a", "uid": owner["metadata"]["uid"]}
    return {"ownerReferences": [reference | {"controller": True}]}


def publishing(name="sites", **options):
    """Return an operator that applies a ConfigMap for each key of a Site's spec."""
    app = Operator(name)

    @app.reconciler(Site, **{"owns": [CONFIGMAPS], **options})
    async def publish(site, ctx):
        await ctx.apply(*map(config_map, site.spec))

    return app


def cached(app):
    return {found["metadata"]["name"]: found["data"]["of"] for found in app.cached(CONFIGMAPS, "default")}


@pytest.mark.parametrize("name", ["sites", "a name that no label can have"])
def test_only_own_objects_are_cached_and_their_changes_are_undone(cluster, name):
    cluster.apply(config_map("theirs"))
    operator = cluster.start(app := publishing(name))
    cluster.apply(site(mine=""), config_map("later"))
    operator.settle()
    assert cached(app) == {"mine": "mine"}
    cluster.call("PATCH", f"{MAPS}/mine", {"metadata": {"labels": None}, "data": {"of": "changed"}})
    operator.settle()
    assert cached(app) == {"mine": "mine"}
    assert len(cluster.call("GET", f"{MAPS}/mine")["metadata"]["labels"]) == 1


def test_a_watched_kind_is_cached_whole_and_gets_no_label(cluster):
    cluster.apply(config_map("theirs"))
    operator = cluster.start(app := publishing(watches=[(CONFIGMAPS, lambda _: ())]))
    cluster.apply(site(mine=""))
    operator.settle()
    assert {found["metadata"]["name"] for found in app.cached(CONFIGMAPS)} >= {"mine", "theirs"}
    assert "labels" not in cluster.call("GET", f"{MAPS}/mine")["metadata"]


def test_an_uncached_object_is_read_from_the_server(cluster):
    app, seen = Operator("sites"), []

    @app.reconciler(Site, owns=[CONFIGMAPS])
    async def read(_site, ctx):
        seen.extend([(await ctx.get(CONFIGMAPS, "theirs"))["data"], await ctx.get(CONFIGMAPS, "missing")])

    cluster.apply(config_map("theirs"))
    operator = cluster.start(app, rbac=True)
    cluster.apply(site())
    operator.settle()
    assert seen == [{"of": "theirs"}, None]


def test_children_that_an_earlier_release_applied_without_the_label_are_kept_or_pruned(cluster):
    earlier = cluster.start(publishing(owns=[]))
    cluster.apply(site(kept="", dropped=""))
    earlier.settle()
    earlier.stop()
    assert "labels" not in cluster.call("GET", f"{MAPS}/kept")["metadata"]
    cluster.apply(site(kept=""))
    cluster.start(app := publishing(prune=True), rbac=True)
    assert cached(app) == {"kept": "kept"}
    assert cluster.call("GET", f"{MAPS}/kept")["metadata"]["labels"] == {LABEL: "true"}
    assert "dropped" not in [found["metadata"]["name"] for found in cluster.call("GET", MAPS)["items"]]


def test_a_child_that_another_has_made_is_cached_and_reconciles_its_owner(cluster):
    operator = cluster.start(app := publishing())
    cluster.apply(site())
    operator.settle()
    owner = cluster.call("GET", resource_type(Site).path("default", "a"))
    for method, path, body, expected in (
        ("POST", MAPS, config_map("child", **child_of(owner)), {"child": "child"}),
        ("PATCH", f"{MAPS}/child", {"data": {"of": "changed"}}, {"child": "changed"}),
        ("PATCH", f"{MAPS}/child", {"metadata": {"ownerReferences": None}}, {}),
        ("PATCH", f"{MAPS}/child", {"metadata": child_of(owner)}, {"child": "changed"}),
        ("DELETE", f"{MAPS}/child", None, {}),
    ):
        before = operator.reconciles
        cluster.call(method, path, body)
        operator.settle()
        assert (cached(app), operator.reconciles) == (expected, before + 1)


def test_a_job_without_labels_still_gets_those_of_its_pods(cluster):
    app = Operator("sites")
    pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "app"}]}
    spec = {"suspend": True, "template": {"metadata": {"labels": {"app": "a"}}, "spec": pod}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec}
    app.reconciler(Site, owns=[JOBS])(lambda _site, ctx: ctx.apply(job) and None)
    operator = cluster.start(app)
    cluster.apply(site())
    operator.settle()
    assert cluster.call("GET", JOBS.path("default", "j"))["metadata"]["labels"] == {"app": "a", LABEL: "true"}


PROGRAM = """
import sys
from sextant._shared.kube.client.cache import reflector
from sextant.client.controller import CustomResource, Operator, crd
from sextant.client.resources import SECRETS

async def refuse(self):
    raise reflector._InitialEventsUnavailableError("an old server")

if sys.argv[1] == "pages":
    reflector.Reflector._stream_list = refuse
app = Operator("sites")

@crd(group="example.com")
class Site(CustomResource[dict[str, str], None]): ...

@app.reconciler(Site, owns=[SECRETS])
async def publish(site, ctx):
    await ctx.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": site.name}, "stringData": site.spec})

app.main(sys.argv[2:])
"""


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
async def test_a_thousand_unrelated_secrets_take_at_most_a_tenth_more_memory(tmp_path):
    async with Cluster(ClusterOptions.api_only(listen=True)) as cluster:
        client, sites = cluster.client(), resource_type(Site)
        await publishing().install(client)

        async def peak_kilobytes(name, listing, meanwhile=None):
            await client.create(sites, site(name, key="value"), "default")
            command = [sys.executable, "-c", PROGRAM, listing, "run", f"--kubeconfig={cluster.kubeconfig}"]
            with subprocess.Popen(command) as process:
                try:
                    await becomes(lambda: exists(name), seconds=120)
                    if meanwhile:
                        await meanwhile()
                        await client.delete(SECRETS, name, "default")
                        await becomes(lambda: exists(name), seconds=120)
                        await SystemClock().sleep(0.5)
                    return int(Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2].split()[0])
                finally:
                    process.kill()

        async def exists(name):
            return await find(client, SECRETS, name, "default") is not None

        async def create_secrets():
            data = {"release": base64.b64encode(bytes(100_000)).decode()}
            for number in range(1000):
                await client.create(SECRETS, {"metadata": {"name": f"helm-{number}"}, "data": data}, "default")

        alone = await peak_kilobytes("a", "stream")
        peaks = {"while they are made": await peak_kilobytes("b", "stream", create_secrets)}
        peaks |= {listing: await peak_kilobytes(listing, listing) for listing in ("stream", "pages")}
        # With a child that has no label, the operator reads the others whole.
        owner = await client.get(sites, "a", "default")
        await client.create(SECRETS, {"metadata": {"name": "child", **child_of(owner)}}, "default")
        peaks |= {f"whole {listing}": await peak_kilobytes(f"{listing}-2", listing) for listing in ("stream", "pages")}
    assert max(peaks.values()) <= 1.1 * alone, (alone, peaks)
