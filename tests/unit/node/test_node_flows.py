"""How a node derives flows and failed lookups from counts and DNS replies, and its rules in the kernel."""

import asyncio
import random
import socket
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.netns import PORT_FORWARD_TTL, run_inside
from sextant._shared.kube.kinds.flows import Peer, PodRecord
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.flows import connections, netlink, sandbox
from sextant._systems.kubernetes.node.flows.connections import Counts, Target, flows_of
from sextant._systems.kubernetes.node.flows.lookups import MAX_NAMES, Lookups
from sextant._systems.kubernetes.node.flows.netlink import Tally
from sextant._systems.kubernetes.node.flows.recorder import ENDED_SECONDS, MAX_ENDED, FlowRecorder, retained
from sextant._systems.kubernetes.node.pod.dns import DNSSettings
from sextant._systems.kubernetes.node.runtime_status import Sandbox
from tests.support.clusters import network_namespace, why_no_node

NOW = 10_000
WEB = Peer("shop", "Deployment", "web")
DB = Target("10.0.0.2", "TCP", 5432)
SEARCHES = ["shop.svc.cluster.local", "svc.cluster.local", "cluster.local"]
POD = {"metadata": {"name": "web", "namespace": "shop", "uid": "u"}, "spec": {}}


@pytest.mark.parametrize(
    ("target", "tallies", "expected"),
    [  # the number and age of what was sent, answered and refused
        (DB, [(5, 3), (5, 3), None], {"connected": 5}),
        (DB, [(5, 3), (2, 3), (3, 9)], {"connected": 2, "refused": 3}),
        (DB, [(5, 0), (1, 9), None], {"connected": 1, "unanswered": 4}),
        (DB, [(90, 0), (80, 0.1), None], {"connected": 80}),
        (DB, [(1, 0.1), None, None], {}),
        (Target("10.0.0.2", "UDP", 8125), [(5, 3), None, None], {"sent": 5}),
        (Target("10.0.0.2", "UDP", 8125), [(50, 0), None, (6, 0.9)], {"refused": 6}),
        (Target("10.0.0.2", "UDP", 53), [(5, 3), None, None], {"unanswered": 5}),
    ],
)
def test_outcomes(target, tallies, expected):
    counts = Counts(*({target: Tally(one[0], NOW - one[1])} if one else {} for one in tallies))
    assert {flow.outcome: flow.count for flow in flows_of(WEB, counts, {}, NOW)} == expected


def test_a_connection_that_is_older_than_the_sets_is_in_use():
    (flow,) = flows_of(WEB, Counts({}, {}, {}), {DB: 2}, NOW)
    assert (flow.outcome, flow.open) == ("connected", 2)


def reply(name, address="", kind=dns.A):
    answer = dns.Answer(records=[dns.address_record(name, address, 5)]) if address else dns.Answer(dns.NXDOMAIN)
    return dns.build_reply(dns.parse_query(dns.build_query(name, kind)), answer)


def resolve(lookups, name, known=(), now=NOW):
    for full_name in [*(f"{name}.{domain}" for domain in SEARCHES), name]:
        lookups.note(reply(full_name, "10.0.0.2" if full_name in known else ""), now)
        lookups.note(reply(full_name, kind=dns.AAAA), now)
        if full_name in known:
            return


def failed(lookups):
    return [(one.name, one.count, one.is_current) for one in lookups.failures(WEB, NOW + 2)]


@pytest.mark.parametrize("name", ["db", "db.shop", "db.shop.svc", "db.shop.svc.cluster.local", "example.test"])
def test_a_name_is_reported_as_the_program_gave_it(name):
    known = ("db.shop.svc.cluster.local", "example.test")
    healthy, broken = Lookups(SEARCHES), Lookups(SEARCHES)
    resolve(healthy, name, known)
    assert (failed(healthy), healthy.names()) == ([], {"10.0.0.2": name})
    resolve(broken, name)
    resolve(broken, name)
    assert failed(broken) == [(name, 2, True)]
    resolve(broken, name, known, NOW + 1)
    assert failed(broken) == [(name, 2, False)]


def test_a_search_under_way_has_not_failed():
    lookups = Lookups(SEARCHES)
    lookups.note(reply(f"example.test.{SEARCHES[0]}"), NOW)
    assert failed(lookups) == []


def test_names_are_escaped_and_bounded():
    lookups = Lookups([])
    lookups.note(reply("a \x1b[2j\n\x9b"), NOW)
    assert failed(lookups) == [(r"a\032\027[2j\010\155", 1, True)]
    assert not lookups.has_overflowed(NOW)
    for number in range(MAX_NAMES):
        lookups.note(reply(f"n{number}"), NOW)
    assert (len(failed(lookups)), lookups.has_overflowed(NOW)) == (MAX_NAMES, True)


def test_damaged_replies_leave_only_printable_names():
    chance, lookups, whole = random.Random(1), Lookups(SEARCHES), reply("db.shop", "10.0.0.2")
    for _ in range(2000):
        damaged = bytearray(whole)
        damaged[chance.randrange(len(whole))] = chance.randrange(256)
        lookups.note(bytes(damaged[: chance.randrange(2 * len(whole))]), NOW)
    names = "".join([*lookups.names().values(), *(name for name, *_ in failed(lookups))])
    assert names.isascii()
    assert names.isprintable()


def test_ended_pods_push_out_only_their_own_kind():
    def ended(namespace, workload):
        return PodRecord(Peer(namespace, "Job", workload), (), 0, NOW)

    quiet = ended("shop", "migrate")
    assert len(retained([quiet, *[ended("shop", "crashing")] * 200], NOW)) == 4
    kept = retained([quiet, *(ended("ci", str(number)) for number in range(200))], NOW)
    assert (kept[0], len(kept)) == (quiet, MAX_ENDED)
    assert retained(kept, NOW + ENDED_SECONDS) == []


@pytest.fixture
async def node():
    """A recorder whose pods have one scratch network namespace."""
    if reason := why_no_node():
        pytest.skip(reason)
    with network_namespace() as prefix:
        netns = Path(prefix[1].removeprefix("--net="))

        async def find(_sandbox):
            return netns

        cri = SimpleNamespace(network_namespace=find)
        recorder = FlowRecorder(cri, SystemClock(), lambda: DNSSettings("", "cluster.local"), list)
        yield SimpleNamespace(recorder=recorder, netns=netns, prefix=prefix)
        await recorder.stop()


def make_calls():
    with socket.socket() as forwarded:
        forwarded.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, PORT_FORWARD_TTL)
        forwarded.connect_ex(("127.0.0.1", 79))
    with socket.create_server(("127.0.0.1", 80)):  # closing it resets the connection, which is no refusal
        for address, port in [("::1", 80), ("127.0.0.1", 80), ("::1", 81), ("127.0.0.2", 82)]:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            with socket.socket(family) as stream, socket.socket(family, socket.SOCK_DGRAM) as datagrams:
                stream.connect_ex((address, port))
                datagrams.sendto(b"x", (address, port))


@pytest.mark.root
async def test_the_kernel_counts_calls_and_a_later_recording_takes_them_over(node):
    await node.recorder.sync(POD, Sandbox("first", 0, is_ready=True))
    run_inside(node.netns, make_calls)
    await node.recorder.sync(POD, Sandbox("second", 0, is_ready=True))
    first, second = (await node.recorder.report()).pods
    assert (bool(first.ended), second.ended) == (True, None)
    for record in (first, second):
        assert [(flow.target, flow.protocol, flow.outcome, flow.count) for flow in record.flows] == [
            ("127.0.0.1:80", "TCP", "connected", 1),
            ("127.0.0.1:80", "UDP", "refused", 1),
            ("127.0.0.2:82", "TCP", "refused", 1),
            ("127.0.0.2:82", "UDP", "refused", 1),
            ("[::1]:81", "TCP", "refused", 1),
            ("[::1]:81", "UDP", "refused", 1),
        ]
    subprocess.run([*node.prefix, "nft", "flush", "ruleset"], check=True)
    assert "was removed" in (await node.recorder.report()).pods[-1].problem


@pytest.mark.root
async def test_a_kernel_without_an_expression_leaves_the_pod_unrecorded(node, monkeypatch):
    contents = connections._table_contents.__wrapped__
    monkeypatch.setattr(connections, "_table_contents", contents)
    monkeypatch.setattr(netlink, "count_in", lambda _name: netlink._expression("absent"))
    await node.recorder.sync(POD, Sandbox("first", 0, is_ready=True))
    (record,) = (await node.recorder.report()).pods
    assert "cannot be observed" in record.problem


@pytest.mark.root
@pytest.mark.parametrize(("age", "is_late"), [(60, True), (0, False)])
async def test_a_pod_that_is_older_than_the_recorder_is_marked(node, age, is_late):
    await node.recorder.sync(POD, Sandbox("first", 0, is_ready=True, created_at=SystemClock().now() - age))
    assert [record.is_late for record in (await node.recorder.report()).pods] == [is_late]


@pytest.mark.parametrize("error", [RuntimeError("can't start new thread"), ValueError("the runtime's info is no JSON")])
async def test_no_error_of_the_recording_reaches_the_start_of_the_pod(error):
    async def find(_sandbox):
        raise error

    cri = SimpleNamespace(network_namespace=find)
    recorder = FlowRecorder(cri, SystemClock(), lambda: DNSSettings("", "cluster.local"), list)
    await recorder.sync(POD, Sandbox("first", 0, is_ready=True))
    assert str(error) in (await recorder.report()).pods[0].problem


def test_a_search_whose_end_may_be_lost_has_not_failed():
    lookups = Lookups(SEARCHES)
    for _ in range(2):
        lookups.note(reply(f"example.test.{SEARCHES[0]}"), NOW)
    resolve(lookups, "dbb")
    lookups.note_losses(7, NOW)
    assert (failed(lookups), lookups.has_overflowed(NOW)) == ([("dbb", 1, True)], True)
    lookups.note_losses(7, 2 * NOW)
    assert not lookups.has_overflowed(2 * NOW)


@pytest.mark.root
@pytest.mark.parametrize(("port", "has_overflowed"), [(53, True), (54, False)])
async def test_a_burst_of_lookups_is_reported_as_an_overflow(node, port, has_overflowed):
    def send_replies():
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            server.bind(("127.0.0.1", port))
            message = reply("db", "10.0.0.2")
            for _ in range(server.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) // 256):
                server.sendto(message, server.getsockname())

    await node.recorder.sync(POD, Sandbox("first", 0, is_ready=True))
    run_inside(node.netns, send_replies)
    assert (await node.recorder.report()).pods[0].overflowed == has_overflowed


@pytest.mark.root
async def test_a_recording_that_ends_as_it_starts_releases_the_namespace(node):
    recording = sandbox.SandboxRecording("first", PodRecord(WEB, (), 0), Lookups([]), SystemClock())
    await asyncio.gather(recording.start(node.netns), recording.close())
    assert run_inside(node.netns, Path("/proc/thread-self/net/raw").read_text).splitlines()[1:] == []


@pytest.mark.root
async def test_a_call_that_the_pod_redirects_keeps_its_address(node):
    def call():
        with socket.create_server(("127.0.0.1", 15001)):
            socket.create_connection(("127.0.0.9", 80)).close()

    rules = "table ip own { chain out { type nat hook output priority -100; tcp dport 80 redirect to :15001; }; }"
    subprocess.run([*node.prefix, "nft", rules], check=True)
    await node.recorder.sync(POD, Sandbox("first", 0, is_ready=True))
    run_inside(node.netns, call)
    (record,) = (await node.recorder.report()).pods
    assert [(flow.target, flow.outcome) for flow in record.flows] == [("127.0.0.9:80", "connected")]


def test_a_pod_has_few_addresses_and_none_of_loopback(monkeypatch):
    added = {"127.0.0.6", *(f"192.0.2.{number}" for number in range(200))}
    monkeypatch.setattr(sandbox, "local_addresses", lambda _table: added)
    assert [address[:4] for address in sandbox._own_addresses()] == ["192."] * 64


def call_closed_ports(*ports):
    for port in ports:
        with socket.socket() as stream:
            stream.connect_ex(("127.0.0.1", port))


@pytest.mark.root
async def test_a_set_that_is_full_of_expired_elements_is_an_overflow(node, monkeypatch):
    monkeypatch.setattr(connections, "_table_contents", connections._table_contents.__wrapped__)
    monkeypatch.setattr(netlink, "MAX_ELEMENTS", 2)
    monkeypatch.setattr(netlink, "RETENTION_SECONDS", 2)
    await node.recorder.sync(POD, Sandbox("first", 0, is_ready=True))
    run_inside(node.netns, lambda: call_closed_ports(1, 2))
    async with asyncio.timeout(30):
        while (record := (await node.recorder.report()).pods[0]).flows:
            assert not record.overflowed
            await SystemClock().sleep(0.2)
    run_inside(node.netns, lambda: call_closed_ports(3))
    (record,) = (await node.recorder.report()).pods
    assert record.overflowed != bool(record.flows)  # a kernel may have collected the elements


@pytest.mark.root
@pytest.mark.parametrize(("limit", "has_overflowed"), [(2, True), (4, False)])
async def test_sockets_beyond_the_limit_are_an_overflow(node, monkeypatch, limit, has_overflowed):
    monkeypatch.setattr(connections, "MAX_SOCKETS", limit)
    await node.recorder.sync(POD, Sandbox("first", 0, is_ready=True))
    with (
        run_inside(node.netns, lambda: socket.create_server(("127.0.0.1", 80))),
        run_inside(node.netns, lambda: socket.create_connection(("127.0.0.1", 80))),
    ):
        assert (await node.recorder.report()).pods[0].overflowed == has_overflowed
