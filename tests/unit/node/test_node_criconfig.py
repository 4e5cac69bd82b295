"""What pods become at the runtime's boundary, and the node's decisions: credentials, hosts, limits, admission."""

import base64
from pathlib import Path
from typing import Any

import orjson
import pytest

from sextant._shared.foundation.linux.cgroups import UNLIMITED
from sextant._systems.kubernetes.node.cleanup.imagegc import ImageRecord, to_remove
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._systems.kubernetes.node.lifecycle.cgroup import pod_limits
from sextant._systems.kubernetes.node.lifecycle.containers import root_problem
from sextant._systems.kubernetes.node.pod.actions import Start
from sextant._systems.kubernetes.node.pod.admission import admit
from sextant._systems.kubernetes.node.pod.criconfig import (
    DNSSettings,
    cgroup_parent,
    container_config,
    dns_config,
    kernel_hostname,
    linux_resources,
    sandbox_config,
)
from sextant._systems.kubernetes.node.pod.hostsfile import hosts_text
from sextant._systems.kubernetes.node.pod.pullsecrets import every_credential, repository_of
from sextant._systems.kubernetes.node.pod.resources import pod_amounts

DNS = DNSSettings("10.96.0.10", "cluster.local", ("8.8.8.8",), ("example.com",))
GIB = 1 << 30


def credentials_for(image, secrets):
    return next(iter(every_credential(image, secrets)), None)


def pod(*containers: dict[str, Any], quality: str = "BestEffort", **spec: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": "p", "namespace": "d", "uid": "u", "labels": {"app": "x"}},
        "spec": {"containers": list(containers) or [{"name": "c", "image": "i"}], **spec},
        "status": {"qosClass": quality},
    }


def resources(**amounts: Any) -> dict[str, Any]:
    return {"name": "c", "image": "i", "resources": amounts}


@pytest.mark.parametrize(
    ("spec", "servers", "searches", "options"),
    [
        ({}, ["10.96.0.10"], ["d.svc.cluster.local", "svc.cluster.local", "cluster.local", "example.com"], ["ndots:5"]),
        ({"dnsPolicy": "Default"}, ["8.8.8.8"], ["example.com"], []),
        ({"hostNetwork": True}, ["8.8.8.8"], ["example.com"], []),
        (
            {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"},
            ["10.96.0.10"],
            ["d.svc.cluster.local", "svc.cluster.local", "cluster.local", "example.com"],
            ["ndots:5"],
        ),
        (
            {"dnsPolicy": "None", "dnsConfig": {"nameservers": ["1.1.1.1"], "options": [{"name": "edns0"}]}},
            ["1.1.1.1"],
            [],
            ["edns0"],
        ),
    ],
)
def test_dns(spec: dict[str, Any], servers: list[str], searches: list[str], options: list[str]) -> None:
    assert dns_config(pod(**spec), DNS) == {"servers": servers, "searches": searches, "options": options}


def test_the_sandbox() -> None:
    wanted = pod({"name": "c", "ports": [{"containerPort": 80, "hostPort": 8080}]}, hostname="h", hostPID=True)
    config = sandbox_config(wanted, 3, DNS, Path("/logs"))
    assert config["metadata"] == {"name": "p", "namespace": "d", "uid": "u", "attempt": 3}
    assert config["logDirectory"] == "/logs/d_p_u"
    assert config["hostname"] == "h"
    assert config["portMappings"] == [{"protocol": "TCP", "containerPort": 80, "hostPort": 8080, "hostIp": ""}]
    assert config["labels"]["io.kubernetes.pod.uid"] == "u"
    assert config["linux"]["securityContext"]["namespaceOptions"] == {"network": "POD", "pid": "NODE", "ipc": "POD"}


@pytest.mark.parametrize(
    ("quality", "parent"),
    [
        ("Guaranteed", "/kubepods/podu"),
        ("Burstable", "/kubepods/burstable/podu"),
        ("BestEffort", "/kubepods/besteffort/podu"),
    ],
)
def test_cgroup_parents(quality: str, parent: str) -> None:
    assert cgroup_parent(pod(quality=quality)) == parent


@pytest.mark.parametrize(
    ("quality", "amounts", "expected"),
    [
        ("BestEffort", {}, {"cpuShares": 2, "oomScoreAdj": 1000}),
        (
            "Guaranteed",
            {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "1", "memory": "1Gi"}},
            {
                "cpuShares": 1024,
                "cpuPeriod": 100000,
                "cpuQuota": 100000,
                "memoryLimitInBytes": GIB,
                "oomScoreAdj": -997,
            },
        ),
        ("Burstable", {"requests": {"memory": "4Gi"}}, {"cpuShares": 2, "oomScoreAdj": 500}),
        ("Burstable", {"requests": {"memory": "1Ki"}}, {"cpuShares": 2, "oomScoreAdj": 999}),
        ("Burstable", {"requests": {"memory": "8Gi"}}, {"cpuShares": 2, "oomScoreAdj": 3}),
        (
            "Burstable",
            {"limits": {"cpu": "5m"}},
            {"cpuShares": 5, "cpuPeriod": 100000, "cpuQuota": 1000, "oomScoreAdj": 999},
        ),
    ],
)
def test_linux_resources(quality: str, amounts: dict[str, Any], expected: dict[str, int]) -> None:
    wanted = resources(**amounts)
    assert linux_resources(pod(wanted, quality=quality), wanted, 8 * GIB) == expected


def test_on_cgroup_v2_a_container_out_of_memory_ends_as_a_whole() -> None:
    one = resources()
    config = container_config(
        pod(one), one, Start("c", 0, 0), image="i", env={}, mounts=[], memory_capacity=GIB, is_unified=True
    )
    assert config["linux"]["resources"]["unified"] == {"memory.oom.group": "1"}


def test_the_container() -> None:
    wanted = {
        "name": "c",
        "image": "i:1",
        "command": ["run", "$(A)"],
        "args": ["$$(A)"],
        "securityContext": {"runAsUser": 5, "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    within = pod(wanted, securityContext={"runAsUser": 1, "runAsGroup": 2, "fsGroup": 3, "supplementalGroups": [4]})
    config = container_config(
        within, wanted, Start("c", 2, 1), image="sha256:x", env={"A": "1"}, mounts=[], memory_capacity=GIB
    )
    assert (config["command"], config["args"]) == (["run", "1"], ["$(A)"])
    assert config["metadata"] == {"name": "c", "attempt": 2}
    assert config["logPath"] == "c/2.log"
    assert config["annotations"]["sextant.dev/restart-streak"] == "1"
    security = config["linux"]["securityContext"]
    assert (security["runAsUser"], security["runAsGroup"]) == ({"value": 5}, {"value": 2})
    assert security["supplementalGroups"] == [4, 3]
    assert security["noNewPrivs"] is True
    assert security["capabilities"]["dropCapabilities"] == ["ALL"]
    assert "/proc/kcore" in security["maskedPaths"]


@pytest.mark.parametrize(
    ("security", "image", "is_refused"),
    [
        ({}, {}, False),
        ({"runAsNonRoot": True}, {}, True),
        ({"runAsNonRoot": True}, {"uid": {"value": 0}}, True),
        ({"runAsNonRoot": True}, {"uid": {"value": 7}}, False),
        ({"runAsNonRoot": True}, {"username": "7"}, False),
        ({"runAsNonRoot": True}, {"username": "app"}, True),
        ({"runAsNonRoot": True, "runAsUser": 0}, {"uid": {"value": 7}}, True),
        ({"runAsNonRoot": True, "runAsUser": 7}, {}, False),
    ],
)
def test_root_is_refused_when_asked(security: dict[str, Any], image: dict[str, Any], is_refused: bool) -> None:
    assert bool(root_problem(pod(securityContext=security), {"name": "c"}, image)) is is_refused


# ---------------------------------------------------------------------------------------------------------- credentials
@pytest.mark.parametrize(
    ("image", "host", "path"),
    [
        ("nginx", "docker.io", "library/nginx"),
        ("nginx:1.2", "docker.io", "library/nginx"),
        ("me/app", "docker.io", "me/app"),
        ("ghcr.io/a/b:1@sha256:00", "ghcr.io", "a/b"),
        ("localhost/a", "localhost", "a"),
        ("host:5000/a/b", "host:5000", "a/b"),
    ],
)
def test_where_an_image_lives(image: str, host: str, path: str) -> None:
    assert repository_of(image) == (host, path)


def secret_of(auths: dict[str, Any], key: str = ".dockerconfigjson") -> dict[str, Any]:
    document = {"auths": auths} if key == ".dockerconfigjson" else auths
    return {"data": {key: base64.b64encode(orjson.dumps(document)).decode()}}


def test_the_closest_credentials_are_used() -> None:
    basic = base64.b64encode(b"u:p:q").decode()
    secrets = [
        {"data": {".dockerconfigjson": "!!"}},
        secret_of({"ghcr.io": {"username": "all"}, "ghcr.io/a": {"auth": basic}}),
        secret_of({"https://index.docker.io/v1/": {"username": "hub", "password": "x"}}, ".dockercfg"),
    ]
    assert credentials_for("ghcr.io/a/b:1", secrets) == {"username": "u", "password": "p:q", "serverAddress": "ghcr.io"}
    assert (credentials_for("ghcr.io/ab:1", secrets) or {})["username"] == "all"
    assert (credentials_for("nginx", secrets) or {})["username"] == "hub"
    assert credentials_for("quay.io/a", secrets) is None


def test_every_match_is_tried_in_turn() -> None:
    secrets = [
        secret_of({"*.azurecr.io": {"username": "glob"}, "10.0.0.*:5000": {"username": "port"}}),
        secret_of({"mine.azurecr.io": {"username": "old"}}),
        secret_of({"mine.azurecr.io": {"username": "new"}, "https://mine.azurecr.io/team": {"username": "team"}}),
        secret_of({"mine.azurecr.io": {"username": "new"}}),
    ]

    def users(image: str) -> list[str]:
        return [one["username"] for one in every_credential(image, secrets)]

    assert users("mine.azurecr.io/team/app:1") == ["team", "glob", "old", "new"]
    assert users("a.b.azurecr.io/app") == users("azurecr.io/app") == []
    assert users("10.0.0.7:5000/app") == ["port"]
    assert users("10.0.0.7/app") == []


def test_credentials_as_other_tools_write_them() -> None:
    auths = {"ghcr.io": None, "*.io": {"auth": 1}, "https://ghcr.io/v2/team": {"auth": "dTpwdw"}}
    found = every_credential("ghcr.io/team/app", [secret_of(auths)])
    assert found == [{"username": "u", "password": "pw", "serverAddress": "ghcr.io"}]


def test_hosts() -> None:
    wanted = pod(hostname="h", subdomain="s", hostAliases=[{"ip": "1.2.3.4", "hostnames": ["a", "b"]}])
    lines = hosts_text(wanted, ["10.0.0.5"], "cluster.local").splitlines()
    assert "10.0.0.5\th.s.d.svc.cluster.local\th" in lines
    assert lines[-1] == "1.2.3.4\ta\tb"
    host = hosts_text(pod(hostNetwork=True), ["10.0.0.5"], "x", "127.0.0.1 me\n")
    assert host == "# Kubernetes-managed hosts file (host network).\n127.0.0.1 me\n"
    assert lines[0] == "# Kubernetes-managed hosts file."


# ------------------------------------------------------------------------------------------------------------ resources
def test_amounts_of_a_pod() -> None:
    spec = {
        "containers": [resources(requests={"cpu": "100m"}), resources(requests={"cpu": "200m"})],
        "initContainers": [
            resources(requests={"cpu": "50m"}) | {"restartPolicy": "Always"},
            resources(requests={"cpu": "1"}),
        ],
    }
    assert pod_amounts(spec, "requests") == {"cpu": 1050}
    spec["initContainers"] = spec["initContainers"][:1]
    assert pod_amounts(spec, "requests") == {"cpu": 350}
    limited = {"containers": [resources(limits={"cpu": "1"}), resources()]}
    assert pod_amounts(limited, "limits") == {}, "one without a limit has all"


def test_limits_of_a_pod() -> None:
    limited = resources(requests={"cpu": "500m"}, limits={"cpu": "1", "memory": "1Gi"})
    both = pod_limits(pod(limited, limited, quality="Burstable"))
    assert (both.cpu_shares, both.cpu_quota_us, both.memory_bytes) == (1024, 200_000, 2 * GIB)
    open_ended = pod_limits(pod(limited, resources(), quality="Burstable"))
    assert (open_ended.cpu_quota_us, open_ended.memory_bytes) == (UNLIMITED, UNLIMITED)
    assert pod_limits(pod()).cpu_shares == 2


# ------------------------------------------------------------------------------------------------------------ admission
NODE = {
    "metadata": {"name": "n", "labels": {"zone": "a", "size": "5"}},
    "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "2"}},
}


def expression(key: str, operator: str, *values: str) -> dict[str, Any]:
    terms = [{"matchExpressions": [{"key": key, "operator": operator, "values": list(values)}]}]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    return {"affinity": {"nodeAffinity": required}}


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({}, None),
        ({"nodeSelector": {"zone": "a"}}, None),
        ({"nodeSelector": {"zone": "b"}}, "NodeAffinity"),
        (expression("zone", "In", "a", "b"), None),
        (expression("zone", "NotIn", "a"), "NodeAffinity"),
        (expression("none", "NotIn", "a"), None),
        (expression("zone", "Exists"), None),
        (expression("zone", "DoesNotExist"), "NodeAffinity"),
        (expression("size", "Gt", "4"), None),
        (expression("size", "Lt", "4"), "NodeAffinity"),
        (expression("zone", "Gt", "4"), "NodeAffinity"),
        (expression("none", "Lt", "4"), "NodeAffinity"),
        ({"os": {"name": "windows"}}, "PodOSNotSupported"),
    ],
)
def test_admission_by_labels(spec: dict[str, Any], reason: str | None) -> None:
    found = admit(pod(**spec), [], NODE)
    assert (found.reason if found else None) == reason


@pytest.mark.parametrize(
    ("requests", "others", "reason"),
    [
        ({"cpu": "1"}, 1, None),
        ({"cpu": "1500m"}, 1, "OutOfcpu"),
        ({"memory": "2Gi"}, 0, "OutOfmemory"),
        ({}, 2, "OutOfpods"),
        ({"example.com/gpu": "1"}, 0, "OutOfexample.com/gpu"),
        ({"example.com/gpu": "0"}, 0, None),
    ],
)
def test_admission_by_resources(requests: dict[str, str], others: int, reason: str | None) -> None:
    running = pod(resources(requests={"cpu": "1"}))
    found = admit(pod(resources(requests=requests)), [running] * others, NODE)
    assert (found.reason if found else None) == reason


@pytest.mark.parametrize(
    ("mine", "theirs", "is_free"),
    [
        ({"hostPort": 80}, {"hostPort": 80}, False),
        ({"hostPort": 80}, {"hostPort": 81}, True),
        ({"hostPort": 80, "protocol": "UDP"}, {"hostPort": 80}, True),
        ({"hostPort": 80, "hostIP": "1.1.1.1"}, {"hostPort": 80, "hostIP": "1.1.1.2"}, True),
        ({"hostPort": 80, "hostIP": "1.1.1.1"}, {"hostPort": 80}, False),
    ],
)
def test_admission_by_ports(mine: dict[str, Any], theirs: dict[str, Any], is_free: bool) -> None:
    one, other = pod({"name": "c", "ports": [mine]}), pod({"name": "c", "ports": [theirs]})
    found = admit(one, [other], NODE)
    assert (found is None) is is_free


# ------------------------------------------------------------------------------------------------------------- image GC
def test_images_go_in_the_order_of_their_last_use_and_no_more_than_needed() -> None:
    images = [{"id": name, "size": 10} for name in "abcdef"] + [{"id": "pin", "size": 10, "pinned": True}]
    seen = {image["id"]: ImageRecord(0, 0) for image in images}
    for name, used in (("a", 50), ("b", 40), ("c", 30), ("d", 60)):
        seen[str(name)].used = used
    seen["f"].first = 950
    chosen = to_remove(images, seen, {"e"}, 25, 1000)
    assert [image["id"] for image in chosen] == ["c", "b", "a"]
    assert to_remove(images, seen, {"e"}, 0, 1000) == []


@pytest.mark.parametrize(
    ("spec", "name"),
    [
        ({"subdomain": "s", "setHostnameAsFQDN": True}, "p.s.d.svc.cluster.local"),
        ({"subdomain": "s"}, "p"),
        ({"setHostnameAsFQDN": True}, "p"),
        ({"subdomain": "s", "setHostnameAsFQDN": True, "hostname": "h"}, "h.s.d.svc.cluster.local"),
        ({"subdomain": "s", "hostnameOverride": "mine.example"}, "mine.example"),
    ],
)
def test_what_hostname_prints(spec: dict[str, Any], name: str) -> None:
    assert kernel_hostname(pod(**spec), "cluster.local") == name


def test_a_full_name_that_the_kernel_does_not_take_is_told() -> None:
    long = pod(subdomain="s" * 50, setHostnameAsFQDN=True)
    with pytest.raises(CRIError, match=r"is too long \(64 characters is the max, 72 characters requested\)"):
        kernel_hostname(long, "cluster.local")


def test_a_shutdown_finds_the_hook_of_a_pod_on_the_hosts_network() -> None:
    one = {**resources(), "lifecycle": {"preStop": {"httpGet": {"port": 80}}}}
    on_host = {**pod(one, hostNetwork=True), "status": {"hostIP": "192.0.2.1"}}
    config = container_config(on_host, one, Start("c", 0, 0), image="i", env={}, mounts=[], memory_capacity=GIB)
    assert '{"httpGet":{"host":"192.0.2.1","port":80}}' in config["annotations"].values()
