"""A pod's resolv.conf: the host's own settings, the policy, and the pod's wishes within what resolvers take."""

from pathlib import Path
from typing import Any

import pytest

from sextant._systems.kubernetes.node.dns.resolvconf import ResolverSettings, parse_resolv_conf, read_resolv_conf
from sextant._systems.kubernetes.node.pod.dns import DNSSettings, dns_config, dns_problems

HOST = DNSSettings("10.96.0.10", "cluster.local", ("192.0.2.1",), ("corp.example",), ("ndots:2", "rotate"))


def pod(**spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": "p", "namespace": "d"}, "spec": spec}


def options(*pairs: tuple[str, str | None]) -> dict[str, Any]:
    return {"options": [{"name": name, **({"value": value} if value else {})} for name, value in pairs]}


@pytest.mark.parametrize(
    ("spec", "found"),
    [
        ({"dnsConfig": options(("ndots", "1"))}, ["ndots:1"]),
        ({"dnsConfig": options(("edns0", None), ("ndots", "1"))}, ["ndots:1", "edns0"]),
        ({"dnsPolicy": "Default"}, ["ndots:2", "rotate"]),
        ({"dnsPolicy": "Default", "dnsConfig": options(("ndots", "3"))}, ["ndots:3", "rotate"]),
        ({"dnsPolicy": "None", "dnsConfig": options(("ndots", "3"))}, ["ndots:3"]),
    ],
)
def test_an_option_of_the_pod_replaces_the_value(spec: dict[str, Any], found: list[str]) -> None:
    assert dns_config(pod(**spec), HOST)["options"] == found


def test_company_names_are_found_after_those_of_the_cluster() -> None:
    assert dns_config(pod(), HOST)["searches"] == [
        "d.svc.cluster.local",
        "svc.cluster.local",
        "cluster.local",
        "corp.example",
    ]


def test_what_resolvers_do_not_take_is_left_out_and_told() -> None:
    servers = [f"192.0.2.{number}" for number in range(5)]
    searches = ["a" * 254, *(f"{number:03}.{'b' * 90}" for number in range(40))]
    wanted = pod(dnsPolicy="None", dnsConfig={"nameservers": servers, "searches": searches})
    config = dns_config(wanted, HOST)
    assert config["servers"] == servers[:3]
    assert config["searches"] == searches[1:22]
    assert len(" ".join(config["searches"])) <= 2048
    told = dns_problems(wanted, HOST)
    assert told[0].endswith("the applied nameserver line is: 192.0.2.0 192.0.2.1 192.0.2.2")
    assert told[1].startswith("Search Line limits were exceeded")
    assert dns_problems(pod(), HOST) == []


def test_the_host_file() -> None:
    text = """# made by hand
nameserver 192.0.2.1
nameserver nonsense
nameserver fd00::1
search old.example
search corp.example. . second.example
options ndots:1 rotate
options ndots:2
"""
    found = parse_resolv_conf(text)
    expected = ResolverSettings(("192.0.2.1", "fd00::1"), ("corp.example", "second.example"), ("ndots:2", "rotate"))
    assert found == expected
    assert found.reachable_by_pods == ("192.0.2.1",)


def test_behind_the_stub_of_systemd_resolved(tmp_path: Path) -> None:
    stub, real = tmp_path / "stub", tmp_path / "real"
    stub.write_text("nameserver 127.0.0.53\noptions edns0\n")
    assert read_resolv_conf(stub, real).servers == ("127.0.0.53",)
    real.write_text("nameserver 192.0.2.7\nsearch corp.example\n")
    assert read_resolv_conf(stub, real) == ResolverSettings(("192.0.2.7",), ("corp.example",))
    stub.write_text("nameserver 192.0.2.8\n")
    assert read_resolv_conf(stub, real).servers == ("192.0.2.8",)
    assert read_resolv_conf(tmp_path / "none", real) == ResolverSettings()
