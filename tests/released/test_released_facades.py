"""The facades of a running 0.5.0 go at an upgrade, also after a rollback has made them again. No container notices."""

import pytest

from tests.support.clusters import Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.filled_systems import fetch, load_image
from tests.support.recorder import start_project

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(900)]


def test_facades_go_at_each_upgrade(last_release, tmp_path):
    def facades():
        return kubectl.ok("get deployments,services,endpoints -l sextant.dev/facade-of -o name").split()

    def kept():
        objects = [item["metadata"]["uid"] for item in kubectl.get("pods,pvc,pv")["items"]]
        containers = kubectl.path("pods", "{.items[*].status.containerStatuses[*].containerID}")
        return objects, containers, kubectl.get("service db")["metadata"]["uid"], fetch(new, "5094/row").strip()

    def succeed(command):
        done = new.sextant(command, timeout=300)
        assert done.code == 0, done.err

    with network_namespace() as prefix:
        copying = [*prefix, "env", "SEXTANT_PRIVATE_COPY=1"]
        old, new = Cluster(tmp_path, [*copying, f"PYTHONPATH={last_release / 'src'}"]), Cluster(tmp_path, copying)
        kubectl = Kubectl(new, "dev-shop")
        try:
            old.start("--only", "node")
            load_image(old)
            start_project(old)
            before = until(lambda: len(facades()) == 3 and kept())
            succeed("upgrade")
            assert (facades(), kept()) == ([], before)
            succeed("upgrade --rollback")
            until(lambda: len(facades()) == 3, 120, "the facades of 0.5.0")
            succeed("upgrade")
            assert (facades(), kept()) == ([], before)
        finally:
            new.stop()
