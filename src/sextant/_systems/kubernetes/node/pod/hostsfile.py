"""Generating a pod's ``/etc/hosts``. Upstream: kubelet's ``ensureHostsFile``."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.pod.criconfig import host_domain, hostname, mount

CONTAINER_PATH = "/etc/hosts"
_HOST_HEADER = "# Kubernetes-managed hosts file (host network)."
_LOOPBACK = (
    "# Kubernetes-managed hosts file.",
    "127.0.0.1\tlocalhost",
    "::1\tlocalhost ip6-localhost ip6-loopback",
    "fe00::0\tip6-localnet",
    "fe00::0\tip6-mcastprefix",
    "fe00::1\tip6-allnodes",
    "fe00::2\tip6-allrouters",
)


def hosts_text(pod: Mapping[str, Any], addresses: Sequence[str], domain: str, host_file: str = "") -> str:
    """Return the text of a pod's ``/etc/hosts``, given its IP ``addresses`` and the cluster ``domain``.

    A host-network pod gets ``host_file``, the text of the host's file, plus the pod's ``hostAliases``.
    """
    spec = pod["spec"]
    lines = [_HOST_HEADER, host_file.rstrip("\n")] if spec.get("hostNetwork") else [*_LOOPBACK]
    if not spec.get("hostNetwork"):
        name = hostname(pod)
        own = host_domain(pod, domain)
        full = f"{name}.{own}" if own else ""
        lines += [f"{address}\t{full}\t{name}" if full else f"{address}\t{name}" for address in addresses]
    aliases = spec.get("hostAliases") or ()
    if aliases:
        lines += ["", "# Entries added by HostAliases."]
        lines += [f"{alias['ip']}\t" + "\t".join(alias.get("hostnames") or ()) for alias in aliases]
    return "\n".join(lines) + "\n"


def hosts_mount(
    pod: Mapping[str, Any], container: Mapping[str, Any], addresses: Sequence[str], domain: str, pod_dir: Path
) -> list[JSONObject]:
    """Write the pod's hosts file into ``pod_dir`` and return a list with its CRI mount.

    The list is empty if the container mounts ``/etc/hosts`` itself. ``addresses`` are the pod's IPs, and ``domain`` is
    the cluster domain.
    """
    paths = {volume_mount["mountPath"].rstrip("/") for volume_mount in container.get("volumeMounts") or ()}
    if CONTAINER_PATH in paths:
        return []
    host = Path(CONTAINER_PATH).read_text() if pod["spec"].get("hostNetwork") else ""
    place = pod_dir / "etc-hosts"
    text = hosts_text(pod, addresses, domain, host)
    pod_dir.mkdir(parents=True, exist_ok=True, mode=0o750)
    if not place.exists() or place.read_bytes() != text.encode():  # a container may have written anything
        # written in place: running containers have this very file mounted
        place.write_text(text)
        place.chmod(0o644)
    return [mount(place, CONTAINER_PATH)]
