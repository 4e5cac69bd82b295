"""Rendered Helm charts whose containers are replaced by stand-ins that do nothing but answer their probes.

Volumes, limits, security contexts, Services, policies and the probes' kinds and periods stay. Whatever needs the
real program, or reaches into the host, goes.
"""

import itertools
from collections.abc import Iterator, Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.formats.yamlio import load_all
from sextant._systems.kubernetes.node.lifecycle.handlers import port_number
from sextant._systems.kubernetes.node.lifecycle.prober import KINDS as PROBES

IMAGE = "sextant.local/hello:1"
NOBODY = 65534
_WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet")
_NEED_THE_PROGRAM = ("APIService", "MutatingWebhookConfiguration", "ValidatingWebhookConfiguration", "Job", "Pod")
_OPENSSL_DIRECTORIES = [name for name in ("usr", "lib", "lib64") if Path("/", name).exists()]
"""The host's directories from which a stand-in runs ``openssl``, as busybox cannot answer HTTPS probes."""
_SERVE_HTTP = "httpd -p {0} -h /www"
_SERVE_HTTPS = (
    "cd /dev/shm; export OPENSSL_CONF=/dev/null; "
    "/usr/bin/openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=stand-in -keyout {0}.key -out {0}.crt; "
    "(/usr/bin/openssl s_server -www -accept {0} -key {0}.key -cert {0}.crt >/dev/null 2>&1 &)"
)


def objects_of(chart: Path) -> Iterator[JSONObject]:
    """Yield a namespace named like the file ``chart``, and the file's objects with stand-in containers."""
    yield {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": chart.stem}}
    for obj in filter(None, load_all(chart.read_bytes())):
        obj["metadata"]["namespace"] = chart.stem
        if obj["kind"] in _WORKLOADS:
            _replace_containers(obj["spec"]["template"]["spec"])
        if obj["kind"] not in _NEED_THE_PROGRAM:
            yield obj


def scale_up(objects: Sequence[JSONObject], pods: int) -> int:
    """Give the Deployments one more replica in turn until there are at least ``pods`` pods. Return their number."""
    count = sum(int(obj["spec"].get("replicas", 1)) for obj in objects if obj["kind"] in _WORKLOADS)
    deployments = itertools.cycle(obj["spec"] for obj in objects if obj["kind"] == "Deployment")
    for spec in itertools.islice(deployments, max(0, pods - count)):
        spec["replicas"] = spec.get("replicas", 1) + 1
        count += 1
    return count


def _replace_containers(pod: JSONObject) -> None:
    for key in ("initContainers", "hostNetwork", "hostPID", "hostIPC"):
        pod.pop(key, None)
    pod["securityContext"] = {"runAsUser": NOBODY} | (pod.get("securityContext") or {})
    pod["terminationGracePeriodSeconds"] = 1
    pod["volumes"] = pod.get("volumes") or []
    for volume in pod["volumes"]:
        if volume.pop("hostPath", None):
            volume["emptyDir"] = {}
        if "secret" in volume:
            volume["secret"]["optional"] = True  # some are written by a hook
    for container in pod["containers"]:
        _replace(container)
    if any("openssl" in container["command"][-1] for container in pod["containers"]):
        pod["volumes"] += [{"name": f"host-{name}", "hostPath": {"path": f"/{name}"}} for name in _OPENSSL_DIRECTORIES]


def _replace(container: JSONObject) -> None:
    for key in ("args", "env", "envFrom", "lifecycle", "workingDir"):
        container.pop(key, None)
    servers: dict[int, str] = {}
    for probe in filter(None, map(container.get, PROBES)):
        probe["initialDelaySeconds"] = 0
        if "grpc" in probe:
            probe["tcpSocket"] = {"port": probe.pop("grpc")["port"]}
        if "exec" in probe:
            probe["exec"]["command"] = ["true"]
        elif action := probe.get("httpGet"):
            action.update(path="/healthz", host="")
            is_secure = action.get("scheme") == "HTTPS"
            servers[port_number(action["port"], container)] = _SERVE_HTTPS if is_secure else _SERVE_HTTP
        else:
            servers.setdefault(port_number(probe["tcpSocket"]["port"], container), _SERVE_HTTP)
    if _SERVE_HTTPS in servers.values():
        mounts = [{"name": f"host-{name}", "mountPath": f"/{name}", "readOnly": True} for name in _OPENSSL_DIRECTORIES]
        container["volumeMounts"] = [*(container.get("volumeMounts") or ()), *mounts]
    script = [*(server.format(port) for port, server in servers.items()), "echo started", "exec sleep 1000000"]
    container.update(image=IMAGE, imagePullPolicy="Never", command=["sh", "-c", "; ".join(script)])
    container["resources"] = (container.get("resources") or {}) | {"requests": {"cpu": "10m", "memory": "16Mi"}}
