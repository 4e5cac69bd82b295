"""What popular charts need of a node, through the agent alone."""

import socket
from pathlib import Path

import pytest

from sextant._shared.kube.client import resources as r
from sextant._tools.testkit.ports import free_port

pytestmark = pytest.mark.slow


def is_free(port):
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


async def test_a_secret_is_mounted_inside_a_config_map(world):
    volumes = [
        {"name": "config", "configMap": {"name": "app", "optional": True}},
        {"name": "tls", "secret": {"secretName": "app", "optional": True}},
    ]
    mounts = [{"name": "config", "mountPath": "/etc/app"}, {"name": "tls", "mountPath": "/etc/app/tls"}]
    await world.start()
    await world.create(world.pod_of("app", world.container("app", volumeMounts=mounts), volumes=volumes))
    await world.until_ready("app")
    (outer,) = [mount for mount in world.running("app").config["mounts"] if mount["containerPath"] == "/etc/app"]
    assert outer["readonly"]
    assert Path(outer["hostPath"], "tls").is_dir(), "the runtime cannot create it in a read-only mount"


async def test_a_host_network_pod_gets_a_load_balancers_local_port(world):
    port = free_port()
    await world.start(publishes_local_ports=True)
    service = {"metadata": {"name": "web"}, "spec": {"type": "LoadBalancer", "ports": [{"port": port}]}}
    await world.client.create(r.SERVICES, service, "default")
    await world.until(lambda: not is_free(port), 30)
    await world.create(world.pod_of("edge", world.container("edge", ports=[{"containerPort": port}]), hostNetwork=True))
    await world.until(lambda: is_free(port), 30)
