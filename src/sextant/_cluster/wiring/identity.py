"""Creates and renews the cluster's PKI and kubeconfig files. They are written before the control plane starts."""

import asyncio
import logging
import signal
from pathlib import Path
from typing import Any

from cryptography import x509

from sextant._cluster.balancer.kubeconfigs import client_url
from sextant._cluster.keys.journal import finish_installation
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import further_nodes
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.systems import SYSTEMS, System
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_atomic, write_if_changed
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.linux.timesync import is_confirmed
from sextant._shared.kube.client.kubeconfig import Kubeconfig, KubeconfigError, single_user, write
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI, PairFiles

RENEWAL_CHECK_SECONDS = 5.0
"""The interval between certificate renewal checks.

It is short since the wall clock may jump past an expiry, and a check is one comparison.
"""

logger = logging.getLogger("sextant.certificates")


def ensure_identity(layout: Layout, settings: ClusterSettings, host_names: tuple[str, ...] = ()) -> ClusterPKI:
    """Create or renew the cluster's keys, certificates and kubeconfigs.

    The kubeconfigs are those of the administrator, the systems and this machine's nodes. ``host_names`` are the SANs
    of the API server's certificate.
    """
    finish_installation(layout)
    pki = ClusterPKI(layout.pki, SystemClock())
    pki.ensure(host_names)
    pki.front_proxy_client()
    server = client_url(layout, settings)
    renew_kubeconfig(layout.kubeconfig, server, pki.ca_file, pki.admin(), "admin")
    if settings.node:
        _write_node_credentials(layout, settings, server, pki)
    for node in further_nodes(layout, settings):
        _write_node_credentials(node.layout, node.settings, node.settings.joined, pki)
    for system in SYSTEMS:
        if system.api_rules:
            _write_credentials(system, layout, server, pki)
    return pki


async def keep_identity(layout: Layout, settings: ClusterSettings, clock: Clock) -> None:
    """Renew the cluster's certificates when they are due, until cancelled.

    Servers and clients load them for their next connection; open connections are unaffected. When the CA is renewed,
    once in nine years, the process exits so that the supervisor restarts it, because the CA is published from memory.
    The same holds when a time service sets the clock back before the CA's creation, which dates the CA anew.
    """
    authority, due = (layout.pki / "ca.crt").read_bytes(), 0.0
    begin = x509.load_pem_x509_certificate(authority).not_valid_before_utc.timestamp()
    async for attempt in every(
        RENEWAL_CHECK_SECONDS, "certificate renewal", clock, logger, complaint="certificates were not renewed"
    ):
        with attempt:
            now = clock.now()
            if now <= due and not (now < begin and is_confirmed(now)):
                continue
            pki = await asyncio.to_thread(ensure_identity, layout, settings, settings.certificate_names)
            if due:
                logger.info("certificates were renewed")
            if pki.ca_bundle() != authority:
                signal.raise_signal(signal.SIGTERM)
            due = pki.next_renewal


def _write_node_credentials(layout: Layout, settings: ClusterSettings, server: str, pki: ClusterPKI) -> None:
    name = settings.effective_node_name
    pair = pki.node(name, [settings.kubelet_address, settings.node_ip or settings.gateway])
    write_kubeconfig(node_kubeconfig(layout), server, pki.ca_file, pair, f"system:node:{name}")


def _write_credentials(system: System, layout: Layout, server: str, pki: ClusterPKI) -> None:
    """Copy a system's credentials to its own directory, since it cannot read ``pki``."""
    directory, pair = system.credentials(layout), pki.client(f"system-{system.name}", system.user)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    sources = {"ca.crt": pki.ca_file, "client.crt": pair.certificate, "client.key": pair.key}
    files = {name: source.read_bytes() for name, source in sources.items()}
    files["kubeconfig"] = yamlio.dump(_embedded_kubeconfig(server, pki.ca_file, pair, system.user).document()).encode()
    for name, content in files.items():
        write_if_changed(directory / name, content)


def node_kubeconfig(layout: Layout) -> Path:
    return layout.node / "kubeconfig"


def write_kubeconfig(path: Path, server: str, ca_file: Path, pair: PairFiles, user: str) -> None:
    write_if_changed(path, yamlio.dump(_embedded_kubeconfig(server, ca_file, pair, user).document()).encode())


def renew_kubeconfig(path: Path, server: str, ca_file: Path, pair: PairFiles, user: str) -> None:
    """Create or update the kubeconfig at ``path``, keeping any other edits made to it.

    It gets the ``server`` URL, the CA, and the client certificate and key ``pair`` for the user entry ``user``.
    """
    document = _read_kubeconfig(path)
    fresh = _embedded_kubeconfig(server, ca_file, pair, user).document()
    if not document:
        write(path, _embedded_kubeconfig(server, ca_file, pair, user))
        return
    changed = dict(document)
    for section, entry in (("clusters", "cluster"), ("users", "user"), ("contexts", "context")):
        fresh_entry = fresh[section][0]
        entries = [dict(entry) for entry in document.get(section) or ()]
        existing = next((entry for entry in entries if entry.get("name") == fresh_entry["name"]), None)
        if existing is None:
            entries.append(fresh_entry)
        else:
            existing[entry] = {**(existing.get(entry) or {}), **fresh_entry[entry]}
        changed[section] = entries
    changed["current-context"] = document.get("current-context") or fresh["current-context"]
    if changed != document:
        write_atomic(path, yamlio.dump(changed).encode(), mode=0o600)


def _embedded_kubeconfig(server: str, ca_file: Path, pair: PairFiles, user: str) -> Kubeconfig:
    """Build a kubeconfig for one user, with the CA, the certificate and the key embedded instead of named by path."""
    ca, certificate, key = (file.read_bytes() for file in (ca_file, pair.certificate, pair.key))
    return single_user(server, user, ca, certificate, key)


def _read_kubeconfig(path: Path) -> dict[str, Any]:
    """Read a kubeconfig. It is empty if the file is missing, or holds no mapping.

    Raises:
        KubeconfigError: the file is not valid YAML.

    """
    if not path.exists():
        return {}
    try:
        document = yamlio.load(path.read_bytes())
    except yamlio.YAMLError as error:
        raise KubeconfigError(f"{path} cannot be read, so it cannot be brought up to date: {error}") from error
    return document if isinstance(document, dict) else {}
