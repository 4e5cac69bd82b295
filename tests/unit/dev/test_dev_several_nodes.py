"""Where ``sextant dev`` lets pods run in a cluster of several nodes."""

from unittest.mock import Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.deploying.target import Target, start_cluster
from sextant._tools.project.errors import DevError
from sextant._tools.project.pipeline.assembly import assemble

MACHINES, NODES = {"advertise_address": "192.0.2.1"}, {"nodes": 2}


def layout_with(root, **settings):
    (layout := Layout(root / "data")).run.mkdir(parents=True)
    save_settings(layout, ClusterSettings(node_name="here", **settings))
    return layout


async def nodes_of(root, compose, settings, registry="", ports=None):
    """Return the node that each workload is pinned to, or None."""
    (folder := root / "shop").mkdir()
    (folder / "Dockerfile").write_text("FROM scratch")
    if compose:
        (folder / "compose.yaml").write_text(compose)
    options = DevOptions(folder, "shop", may_sync=False)
    project, image = await read_project(options, "default"), Mock(top=Mock(digest="sha256:0"))
    release = Release(project, {one.name: Mock(source=one, image=image, process={}) for one in project.sources}, {})
    target = Target(layout_with(root, **settings), Mock(), "default", registry=registry)
    templates = filter(None, map(pod_template, assemble(release, ports or {}, options, target)[0]))
    return [template["spec"].get("nodeSelector", {}).get("kubernetes.io/hostname") for template in templates]


@pytest.mark.parametrize(
    ("settings", "registry", "keys", "node"),
    [
        ({}, "", "network_mode: host", None),
        (MACHINES, "", "", "here"),
        (MACHINES, "127.0.0.1:5000", "", None),
        (MACHINES, "127.0.0.1:5000", "volumes: ['.:/app']", "here"),
        (MACHINES, "127.0.0.1:5000", "extra_hosts: ['me:host-gateway']", "here"),
        (NODES, "", "", None),
        (NODES, "", "network_mode: host", "here"),
    ],
)
async def test_compose_services_stay_together_if_one_needs_this_node(tmp_path, settings, registry, keys, node):
    compose = f"services: {{web: {{build: ., {keys}}}, db: {{image: postgres}}}}"
    assert await nodes_of(tmp_path, compose, settings, registry) == [node, node]


@pytest.mark.parametrize(("port", "node"), [(None, "here"), (8000, None)])
async def test_a_program_runs_on_this_machine_until_its_port_is_known(tmp_path, port, node):
    assert await nodes_of(tmp_path, "", MACHINES, "127.0.0.1:5000", {"shop": port}) == [node]


def test_a_worker_says_where_dev_can_run(tmp_path, monkeypatch):
    monkeypatch.setattr("subprocess.Popen", Mock(side_effect=AssertionError("the node was started")))
    with pytest.raises(DevError, match=r"a worker of the cluster at https://192\.0\.2\.1:6443.* on a control plane"):
        start_cluster(layout_with(tmp_path, joined="https://192.0.2.1:6443"))
