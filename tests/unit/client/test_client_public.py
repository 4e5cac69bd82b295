"""What ``sextant.client`` offers to a user's program: connecting, resync periods, and blocks that own their tasks."""

import asyncio
import math

import pytest

from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler
from sextant._shared.kube.client.cache.reflector import ReflectorSettings
from sextant._shared.kube.client.connect import connect
from sextant._shared.kube.client.kubeconfig import KubeconfigError
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.workqueue import ShutDownError, WorkQueue


def write_config(path, port):
    contexts = {name: {"cluster": "c", "namespace": name} for name in ("shop", "bank")}
    kubeconfig.write(path, kubeconfig.Kubeconfig({"c": {"server": f"http://127.0.0.1:{port}"}}, {}, contexts, "shop"))
    return path


@pytest.fixture
def in_pod(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("USERPROFILE", str(tmp_path))
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "1")
    monkeypatch.setattr("sextant._shared.kube.client.connect.SERVICE_ACCOUNT_DIR", tmp_path)
    for name, text in {"token": "first", "namespace": "own", "ca.crt": ""}.items():
        (tmp_path / name).write_text(text)


async def test_in_a_pod_the_service_account_is_used_and_its_token_followed(in_pod, tmp_path):
    async with connect() as client:
        (tmp_path / "token").write_text("second")
        assert (client.server, client.namespace, client.token_source()) == ("https://127.0.0.1:1", "own", "second")
    assert client.is_closed


async def test_the_most_explicit_configuration_wins(in_pod, tmp_path, monkeypatch):
    write_config(tmp_path / ".kube/config", 2)
    assert connect().server.endswith(":2")
    monkeypatch.setenv("KUBECONFIG", str(write_config(tmp_path / "listed", 3)))
    assert connect().server.endswith(":3")
    write_config(tmp_path / "named", 4)
    assert connect("~/named").server.endswith(":4")
    assert (connect().namespace, connect(context="bank").namespace) == ("shop", "bank")


def test_a_named_configuration_is_never_replaced_by_the_pods(in_pod, tmp_path, monkeypatch):
    with pytest.raises(KubeconfigError, match=r"absent.*No such file"):
        connect(tmp_path / "absent")
    with pytest.raises(KubeconfigError, match="no cluster is configured"):
        connect(context="bank")
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "absent"))
    with pytest.raises(KubeconfigError, match=r"no cluster is configured in .*absent"):
        connect()


def test_without_any_configuration_the_error_says_what_to_do(in_pod, monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST")
    with pytest.raises(KubeconfigError, match=r"\.kube.config.*KUBECONFIG"):
        connect()


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(
    ("default", "own", "resyncs"), [(0, None, 0), (30, None, 2), (30, 0, 0), (30, 20, 3), (0, 50, 1)]
)
async def test_a_handler_resyncs_with_its_own_period_or_else_the_factorys(
    transport, client, clock, script, default, own, resyncs, is_late
):
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    stream = transport.stream_answer()
    tasks_before = asyncio.all_tasks()
    updates = []
    async with InformerFactory(
        client, settings=ReflectorSettings(stream_lists=False), resync_seconds=default
    ) as factory:
        pods = factory.informer(PODS)
        if is_late:
            await clock.advance(0)
        pods.add_handler(EventHandler(on_update=lambda old, new: updates.append(old is new)), resync_seconds=own)
        await clock.advance(65)
    assert updates == [True] * resyncs
    assert len(transport.requests) == 2
    assert stream.is_closed
    assert asyncio.all_tasks() == tasks_before


@pytest.mark.parametrize("seconds", [-1, math.nan, math.inf])
def test_a_senseless_resync_period_is_refused(client, seconds):
    with pytest.raises(ValueError, match="resync_seconds"):
        InformerFactory(client, resync_seconds=seconds)
    with pytest.raises(ValueError, match="resync_seconds"):
        InformerFactory(client).informer(PODS).add_handler(EventHandler(), resync_seconds=seconds)


async def test_a_queues_block_releases_delayed_keys_and_shuts_it_down(clock):
    tasks_before = asyncio.all_tasks()
    async with WorkQueue(clock) as queue:
        queue.add_after("soon", 5)
        queue.add_after("never", 50)
        await clock.advance(6)
        assert await queue.get() == "soon"
    with pytest.raises(ShutDownError):
        await queue.get()
    assert asyncio.all_tasks() == tasks_before
