"""A cluster moves to a real etcd and gets a second control plane, by the documented commands."""

import asyncio
import shutil
import sys
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import Cluster
from tests.support.etcd_servers import etcd_server, needs_etcd
from tests.support.waits import becomes

pytestmark = [needs_etcd, pytest.mark.slow, pytest.mark.timeout(300)]
SEXTANT = [sys.executable, "-m", "sextant"]


@pytest.mark.long
def test_a_cluster_moves_to_etcd_and_gets_a_second_control_plane(tmp_path):
    first, second = Cluster(tmp_path / "first"), Cluster(tmp_path / "second")
    with etcd_server(tmp_path) as etcd:
        url = f"etcd://{etcd.address}"
        try:
            first.start("--only", "control-plane", "--port", str(free_port()))
            first.stop()
            assert "move them first" in first.sextant("up", "--detach", "--store", url).err
            assert first.run([*SEXTANT, "store", "migrate", str(first.data_dir / "store"), url]).code == 0
            assert f"was migrated: add --store {url}" in first.sextant("up", "--detach").err
            first.start("--store", url)
            assert "the objects are in etcd" in first.sextant("backup", str(tmp_path / "backup.tar")).err

            flags = ["--store", url, "--listen", f"127.0.0.1:{free_port()}"]
            refused = second.sextant("run control-plane", *flags, timeout=100)
            assert (refused.code, "has other keys" in refused.err) == (1, True), refused.err
            shutil.rmtree(second.data_dir / "pki")
            shutil.copytree(first.data_dir / "pki", second.data_dir / "pki")
            with second.running([*SEXTANT, "run", "control-plane", *flags, "--data-dir", str(second.data_dir)]):
                asyncio.run(use_both(first, second))
        finally:
            first.stop()


async def use_both(first, second):
    async with AsyncExitStack() as stack:
        clients = [connect(load_file(first.kubeconfig).client_config())]
        address = load_file(second.kubeconfig).client_config().server
        clients.append(connect(replace(load_file(first.kubeconfig).client_config(), server=address)))
        for client in clients:
            stack.push_async_callback(client.close)
        await becomes(lambda: answers(clients[1]), seconds=100, pause=0.2)
        for port in range(30000, 30008):
            spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}
            service = {"metadata": {"generateName": "web-"}, "spec": spec}
            assert await created(clients, resources.SERVICES, service) == 1
        quota = {"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "5"}}}
        await clients[0].create(resources.RESOURCEQUOTAS, quota, "default")
        for client in clients:
            await client.list(resources.RESOURCEQUOTAS, "default")
        assert await created(clients * 10, resources.SECRETS, {"metadata": {"generateName": "s-"}}) == 5
        await run_jobs(clients, 10)
        await asyncio.to_thread(first.stop)
        await run_jobs(clients[1:], 15)


async def answers(client):
    try:
        return bool(await client.get(resources.NAMESPACES, "default"))
    except TransportError:
        return False


async def created(clients, resource, obj):
    """Create the object through all clients at once; return how many succeeded."""
    writes = (client.create(resource, obj, "default") for client in clients)
    errors = [one for one in await asyncio.gather(*writes, return_exceptions=True) if isinstance(one, Exception)]
    assert all(isinstance(error, StatusError) and error.code in {403, 422} for error in errors), errors
    return len(clients) - len(errors)


async def run_jobs(clients, pods_afterwards):
    pod = {"containers": [{"name": "app", "image": "app:1"}], "restartPolicy": "Never"}
    await created(
        clients * 5, resources.JOBS, {"metadata": {"generateName": "j-"}, "spec": {"template": {"spec": pod}}}
    )

    async def pods():
        return len((await clients[0].list(resources.PODS, "default"))["items"])

    await becomes(pods, pods_afterwards, pause=0.1)
