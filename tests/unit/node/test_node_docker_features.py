"""The annotations by which pods and Services ask for what Docker does, and the limits on them."""

import json
import os

import pytest

from sextant._shared.cri.api import SCHEMA
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.zone import build_zone
from sextant._systems.kubernetes.node.lifecycle.docker_features import make_shared_paths, request_features
from sextant._systems.kubernetes.node.pod.ignored import ignored_fields
from sextant._systems.kubernetes.node.services.model import service_ports
from sextant._systems.kubernetes.node.services.nftables_proxier import table_of
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError


def service(name, address, **annotations):
    annotations = {f"sextant.dev/{key.replace('_', '-')}": value for key, value in annotations.items()}
    metadata = {"name": name, "namespace": "shop", "annotations": annotations}
    return {"metadata": metadata, "spec": {"clusterIP": address, "ports": [{"port": 80}]}}


@pytest.mark.parametrize(
    ("name", "addresses"),
    [("my_db.shop", ["10.96.0.2"]), ("db.web.shop", ["10.96.0.2"]), ("web.shop", ["10.96.0.3"]), ("my_db.other", [])],
)
def test_an_alias_holds_in_its_namespace_and_yields_to_a_service(name, addresses):
    services = [service("db", "10.96.0.2", dns_aliases="My_DB, db.web,web"), service("web", "10.96.0.3")]
    name = f"{name}.svc.cluster.local"
    records = build_zone("cluster.local", 1, services, [])._records(name, dns.A)
    assert (records or []) == [dns.address_record(name, address, 30) for address in addresses]


def test_only_the_cluster_ip_of_an_annotated_service_leads_to_all_ports():
    def chains(obj):
        obj["spec"]["externalIPs"] = ["192.0.2.1"]
        metadata = {"namespace": "shop", "labels": {"kubernetes.io/service-name": "web"}}
        slices = [{"metadata": metadata, "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.244.0.9"]}]}]
        return table_of(service_ports([obj], slices, "node"), service_cidr="10.96.0.0/16").chains

    assert "other_ports" not in chains(service("web", "10.96.0.3"))
    annotated = chains(service("web", "10.96.0.3", all_ports="true"))
    assert annotated["prerouting"][-1] == annotated["output"][-1] == "jump other_ports"
    assert all(rule.startswith("ip daddr 10.96.0.3 ") for rule in annotated["other_ports"])
    assert annotated["other_ports"][-1].endswith("dnat to numgen random mod 1 map { 0 : 10.244.0.9 }")


@pytest.fixture
def pod(tmp_path):
    """A pod that asks for everything for each of its volumes, and those volumes' paths."""
    sources = {
        "own": "persistentVolumeClaim",
        "admin": "persistentVolumeClaim",
        "scratch": "emptyDir",
        "host": "hostPath",
    }
    paths = {name: tmp_path / ("provisioned" if name == "own" else "other") / name for name in sources}
    for path in paths.values():
        path.mkdir(parents=True)
    annotations = dict.fromkeys(("sextant.dev/fill-volumes", "sextant.dev/shared-folders"), ",".join(sources))
    container = {"volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in sources]}
    spec = {"containers": [container], "volumes": [{"name": name, kind: {}} for name, kind in sources.items()]}
    return {"metadata": {"annotations": annotations | {"sextant.dev/user": "root"}}, "spec": spec}, paths


def requests_of(pod, paths):
    config = {"annotations": {}, "linux": {"securityContext": {}}}
    request_features(pod, pod["spec"]["containers"][0], config, paths, paths["own"].parent)
    return {key.removeprefix("sextant.dev/"): json.loads(text) for key, text in config["annotations"].items()}, config[
        "linux"
    ]["securityContext"]


def test_only_a_pods_own_volumes_are_filled_and_only_host_paths_are_shared(pod):
    owner = [os.geteuid(), pod[1]["host"].stat().st_gid]
    wanted = {"filled-mounts": ["/own", "/scratch"], "shared-mounts": {"/host": owner}}
    assert requests_of(*pod) == (wanted, {"runAsUsername": "root"})
    pod[0]["spec"]["volumes"][0]["persistentVolumeClaim"]["readOnly"] = True
    pod[0]["spec"]["securityContext"] = {"runAsNonRoot": True}
    assert requests_of(*pod) == ({"filled-mounts": ["/scratch"]}, {})


def test_a_sub_path_of_a_shared_folder_is_created_but_not_through_a_link(pod, tmp_path):
    pod, paths = pod
    (container,) = pod["spec"]["containers"]
    container["volumeMounts"][3]["subPath"] = "a/b"
    container["volumeMounts"][2]["mountPath"] = "/host/node_modules"
    make_shared_paths(pod, container, paths)
    assert (paths["host"] / "a/b/node_modules").is_dir()
    (paths["host"] / "a").rename(paths["host"] / "moved")
    (paths["host"] / "a").symlink_to(tmp_path)
    with pytest.raises(VolumeSourceError, match="leads out of its volume"):
        make_shared_paths(pod, container, paths)
    assert not (tmp_path / "b").exists()


@pytest.mark.parametrize(("text", "sent"), [("SIGQUIT", "SIGQUIT"), ("2", "SIGINT"), ("NO", "RUNTIME_DEFAULT")])
def test_the_stop_signal_reaches_the_runtime_or_is_reported(tmp_path, text, sent):
    container, config = {"name": "a"}, {}
    pod = {"metadata": {"annotations": {"sextant.dev/stop-signal": text}}, "spec": {"containers": [container]}}
    request_features(pod, container, config, {}, tmp_path)
    message = "runtime.v1.ContainerConfig"
    assert SCHEMA.decode(message, SCHEMA.encode(message, config))["stopSignal"] == f"SIGNAL_{sent}"
    assert bool(list(ignored_fields(pod))) == (text == "NO")


def test_only_an_empty_dir_in_memory_becomes_a_tmpfs_with_an_owner(tmp_path):
    def requested(entry):
        container = {"name": "web", "volumeMounts": [{"name": "t", "mountPath": "/t"}]}
        volumes = [{"name": "t", "emptyDir": {"medium": "Memory", "sizeLimit": "1Ki"}}, {"name": "d", "emptyDir": {}}]
        metadata = {"annotations": {"sextant.dev/tmpfs-owners": entry}}
        pod, config = (
            {"metadata": metadata, "spec": {"containers": [container], "volumes": volumes}},
            {"annotations": {}},
        )
        request_features(pod, container, config, {"t": tmp_path}, tmp_path)
        return json.loads(config["annotations"]["sextant.dev/tmpfs-mounts"])

    assert requested("t=1:2:0750") == {"/t": ["uid=1", "gid=2", "mode=750", "size=1024"]}
    with pytest.raises(VolumeSourceError, match="'t=me' is not VOLUME=UID:GID:MODE"):
        requested("t=me")
    with pytest.raises(VolumeSourceError, match="'d' is no emptyDir in memory"):
        requested("d=1:2:700")
