"""A cluster that 0.1.0 made keeps that release's defaults, and a later one keeps its own."""

import asyncio
import os
import subprocess
import sys

import pytest

from sextant.client.resources import DEPLOYMENTS, INGRESSES
from sextant.cluster.defaults.scrape_jobs import cluster_jobs
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, load_settings, save_settings
from sextant.cluster.upgrade._affected import find_affected, report_affected
from sextant.cluster.wiring import nodeconfig
from sextant.node.volumes import hostpaths
from sextant.testing.cluster import Cluster, ClusterOptions

pytestmark = pytest.mark.slow

SAVE = """
import pathlib, sys
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, save_settings
save_settings(Layout(pathlib.Path(sys.argv[1])), ClusterSettings())
"""


@pytest.fixture
def layout(tmp_path):
    return Layout(tmp_path / "data").create()


@pytest.mark.parametrize(
    ("role", "defaults"), [("third", "0.1.0"), *((role, "0.2.0") for role in ("fourth", "fifth", "sixth", "last"))]
)
def test_a_cluster_keeps_the_defaults_of_the_release_that_made_it(layout, release_tree, role, defaults):
    environment = os.environ | {"PYTHONPATH": str(release_tree(role) / "src")}
    subprocess.run([sys.executable, "-c", SAVE, layout.root], env=environment, check=True)
    save_settings(layout, load_settings(layout))
    assert load_settings(layout).defaults == defaults


@pytest.mark.parametrize(("defaults", "interval"), [("0.1.0", None), ("0.2.0", "30s")])
def test_the_interval_of_container_metrics(layout, defaults, interval):
    save_settings(layout, ClusterSettings(defaults=defaults))
    (job,) = (job for job in cluster_jobs(layout, 6443) if job["job_name"] == "kubelet/cadvisor")
    assert job.get("scrape_interval") == interval


@pytest.mark.parametrize("defaults", ["0.1.0", "0.2.0"])
def test_old_pods_keep_the_hosts_directories_that_exist(layout, tmp_path, monkeypatch, defaults):
    kubelet, cni, absent = (tmp_path / name for name in ("kubelet", "cni", "absent"))
    kubelet.mkdir()
    cni.mkdir()
    for module in (nodeconfig, hostpaths):
        monkeypatch.setattr(module, "KUBELET_ROOT", kubelet)
    monkeypatch.setattr(nodeconfig, "cni_directories", lambda node: {cni: node / "cni", absent: node / "absent"})
    config = nodeconfig.node_config(layout, ClusterSettings(defaults=defaults))
    paths = hostpaths.HostPaths(config.data_dir, config.log_root, config.cni_directories, config.paths_of_host)
    expected = [kubelet, cni] if defaults == "0.1.0" else [layout.node, layout.node / "cni"]
    assert [paths.translate(kubelet), paths.translate(cni)] == expected
    assert paths.translate(absent) == layout.node / "absent"


async def test_an_upgrade_names_the_projects_of_dev_or_says_that_it_could_not_look():
    labels = {"sextant.dev/project": "shop"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    async with Cluster(ClusterOptions((), scheduler=False)) as cluster:
        assert await find_affected(cluster.client()) == []
        await cluster.client().create(
            DEPLOYMENTS, {"metadata": {"name": "web", "namespace": "default", "labels": labels}, "spec": spec}
        )
        (line,) = await find_affected(cluster.client())
        assert line.startswith("projects shop: the next 'sextant dev'")
        assert (await find_affected(cluster.client("nobody", ())))[0].startswith("not checked whether")


async def test_an_upgrade_from_a_later_release_names_the_ingresses_that_will_close(layout, capsys):
    annotations = {"traefik.ingress.kubernetes.io/router.middlewares": "login", "kubernetes.io/ingress.class": "istio"}
    metadata = {"name": "door", "namespace": "default", "annotations": annotations}
    spec = {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}
    save_settings(layout, ClusterSettings())
    async with Cluster(ClusterOptions((), scheduler=False, listen=True)) as cluster:
        await cluster.client().create(INGRESSES, {"metadata": metadata, "spec": spec})
        layout.kubeconfig.symlink_to(cluster.kubeconfig)
        await asyncio.to_thread(report_affected, layout, ClusterSettings())
    assert "default/door will answer 503" in capsys.readouterr().err


def test_ingresses_that_cannot_be_listed_may_be_closed(layout, monkeypatch):
    async def refused(_client):
        raise ConnectionRefusedError

    save_settings(layout, ClusterSettings())
    ask = "sextant.cluster.upgrade._affected._ask_cluster"
    monkeypatch.setattr(ask, lambda *_: find_affected(None, {"Ingresses": refused}))
    assert report_affected(layout, ClusterSettings()).closes_ingress
