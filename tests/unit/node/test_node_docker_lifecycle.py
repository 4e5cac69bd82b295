"""Docker's restart policies, stop and start, UDP ports and ulimits. The policies are those of moby's restartmanager."""

import asyncio
import random
import resource
import socket
from dataclasses import replace

import pytest
import uvloop

from sextant._shared.cri.api import SHUTTING_DOWN
from sextant._shared.cri.ulimits import parse_ulimits
from sextant._shared.kube.kinds.hostports import service_claims
from sextant._shared.kube.kinds.projects import replica_of
from sextant._systems.kubernetes.node.net import datagrams
from sextant._systems.kubernetes.node.pod.actions import NO_PROBES, compute
from sextant._systems.kubernetes.node.pod.containerstatus import StatusInputs
from sextant._systems.kubernetes.node.pod.ignored import ignored_fields
from sextant._systems.kubernetes.node.pod.status import pod_status
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, Sandbox, State


def pod_with(asked):
    annotations = {f"sextant.dev/{key}": value for key, value in asked.items()}
    return {"metadata": {"name": "p", "annotations": annotations}, "spec": {"containers": [{"name": "a"}]}}


def observed(code=0, attempt=0, *, state=State.EXITED, is_ready=True):
    run = Container("id", "a", attempt, state, "box", streak=attempt, exit_code=code, started_at=1, finished_at=2)
    return RuntimePodStatus((Sandbox("box", 0, is_ready),), {"a": (run,)})


def sync(pod, runtime, now=1000):
    plan = compute(pod, runtime, NO_PROBES, now)
    pod["status"] = pod_status(pod, StatusInputs(runtime, plan), now)
    return plan


@pytest.mark.parametrize(
    ("asked", "code", "attempt", "starts"),
    [
        ({}, 0, 0, True),
        ({"restart": "no"}, 3, 0, False),
        ({"restart": "on-failure"}, 0, 0, False),
        ({"restart": "on-failure"}, 1, 50, True),
        ({"restart": "on-failure:2"}, 1, 1, True),
        ({"restart": "on-failure:2"}, 1, 2, False),
        ({"restart": "on-failure:2", "start-runs": "a=3"}, 1, 4, True),
        ({"restart": "no", "start-runs": "a=1"}, 0, 0, True),
        ({"restart": "no", "start-runs": "a=1"}, 0, 1, False),
        ({"stopped": "10"}, 143, 0, False),
    ],
)
def test_the_node_and_its_clients_agree_on_what_runs_again_also_after_a_reboot(asked, code, attempt, starts):
    pod = pod_with(asked)
    for runtime in (observed(code, attempt), observed(code, attempt, is_ready=False), RuntimePodStatus()):
        assert bool(sync(pod, runtime).start) == starts
        replica = replica_of(pod, "")
        assert (replica.state, replica.exit_code) == ("restarting" if starts else "exited", code)
        assert pod["status"]["phase"] not in ("Succeeded", "Failed"), "its Deployment would replace it"


def test_a_service_of_dev_comes_back_with_the_cluster():
    pod = pod_with({"restart": "no", "stays-completed": "true"})
    assert not sync(pod, observed(143)).start
    assert sync(pod, observed(143, is_ready=False)).start


@pytest.mark.parametrize(
    ("end", "comes_back"),
    [
        ({"exit_code": 0}, False),
        ({"exit_code": 1}, False),
        ({"exit_code": 137, "reason": "OOMKilled"}, False),
        ({"exit_code": 0, "message": SHUTTING_DOWN}, True),
        ({"exit_code": 143}, True),
        ({"exit_code": 255, "reason": "Unknown"}, True),
    ],
)
@pytest.mark.parametrize("is_lost", [False, True])
def test_only_a_service_that_ended_with_the_cluster_comes_back_with_it(end, comes_back, is_lost):
    pod = pod_with({"restart": "no", "stays-completed": "true", "stays-ended": "true"})
    runs = {"a": (replace(observed().latest("a"), **end),)}
    assert not sync(pod, replace(observed(), containers=runs)).start
    left = {} if is_lost else runs
    for sandbox in (Sandbox("box", 0, is_ready=False), Sandbox("new", 1, is_ready=True)):
        assert bool(sync(pod, RuntimePodStatus((sandbox,), left)).start) == comes_back
    pod["metadata"]["annotations"]["sextant.dev/start-runs"] = "a=1"  # the next `dev`
    assert sync(pod, RuntimePodStatus((sandbox,), left)).start


def test_a_stop_has_its_own_grace_period():
    (kill,) = sync(pod_with({"stopped": "7"}), observed(state=State.RUNNING)).kill
    assert kill.grace_seconds == 7


def test_only_the_run_that_was_asked_for_skips_the_back_off():
    assert sync(pod_with({"start-runs": "a=4"}), observed(1, 3), now=3).start
    assert not sync(pod_with({"start-runs": "a=999"}), observed(1, 3), now=3).start


def test_malformed_annotations_are_named_and_change_nothing():
    pod = pod_with({"restart": "never", "stopped": "-1", "unhealthy-after": "²"})
    assert len(list(ignored_fields(pod))) == 3
    assert sync(pod, observed()).start


def test_no_ulimit_exceeds_the_runtimes_own(monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda number: (0, -1 if number == resource.RLIMIT_CORE else 100))
    capped = [limit.capped()[1:] for limit in parse_ulimits("nofile=10:500, memlock=-1:-1,core=0:-1,locks=1:2")]
    assert capped == [(10, 100), (100, 100), (0, 2**64 - 1), (1, 2)]


def test_ulimits_are_valid_or_refused():
    generator, numbers = random.Random(1), ["-1", "-2", "0", "7", "9" * 19, "9" * 30, "", "٣"]
    for _ in range(200):
        soft, hard = generator.choices(numbers, k=2)
        try:
            (limit,) = parse_ulimits(f"{generator.choice(['nofile', 'files'])}={soft}:{hard}")
        except ValueError:
            continue
        assert limit.type == "RLIMIT_NOFILE"
        assert 0 <= limit.soft <= limit.hard < 2**64


def test_a_udp_port_is_claimed_only_on_request():
    spec = {"type": "LoadBalancer", "ports": [{"port": 53, "protocol": "UDP"}]}
    service = {"metadata": {"name": "dns", "namespace": "shop"}, "spec": spec}
    assert list(service_claims(service)) == []
    service["metadata"]["annotations"] = {"sextant.dev/local-udp": "true"}
    assert [(one.address, one.port, one.protocol) for one in service_claims(service)] == [("127.0.0.1", 8053, "UDP")]


def test_each_udp_client_gets_its_replies_and_the_sockets_are_limited(monkeypatch):
    monkeypatch.setattr(datagrams, "MAX_CLIENTS", 2)
    opened = []

    def far():
        opened.append(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        return opened[-1]

    async def exchange():
        server, *clients = (datagrams.bound_socket(("127.0.0.1", 0)) for _ in range(4))
        datagrams.read_with(server, lambda data, sender: server.sendto(data.upper(), sender))
        forwarder = datagrams.DatagramForwarder(("127.0.0.1", 0), server.getsockname(), far)
        await forwarder.start(None)
        for number, client in enumerate([*clients, clients[0]]):
            client.settimeout(30)
            client.sendto(b"ping %d" % number, forwarder.address)
            assert await asyncio.to_thread(client.recv, 99) == b"PING %d" % number
        assert [sock.fileno() >= 0 for sock in opened] == [False, False, True, True]
        await forwarder.stop()
        for sock in (server, *clients):
            datagrams.close(sock)

    uvloop.run(exchange())
