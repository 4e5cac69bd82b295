"""Finds and runs etcd 3.4 or later, and its tool for restoring snapshots."""

import os
import re
import secrets
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from sextant._cluster.etcd_metrics_port import METRICS_SOCKET
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.member import Member, MemberError, client_url, data_directory, has_data, peer_url
from sextant._cluster.invocation import forget_advice, to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.children.blocking import blocking_output
from sextant._shared.foundation.programs import ProgramError, find_program

PACKAGES = {"etcd": "etcd-server", "etcdctl": "etcd-client"}
"""Debian's packages, by program."""
TUNABLE = {
    "ETCD_HEARTBEAT_INTERVAL": "150",
    "ETCD_ELECTION_TIMEOUT": "1500",
    "ETCD_SNAPSHOT_COUNT": "10000",
    "ETCD_QUOTA_BACKEND_BYTES": str(2 << 30),
    "ETCD_LOG_LEVEL": "info",
}
"""The settings that the environment may override, with their defaults.

A follower campaigns after one to two election timeouts, so even two split votes end within 10 seconds.
"""
_OLDEST = (3, 4)
"""The first version with learners."""
_REMEDY = "add --install, or put etcd and etcdutl of an etcd release on the PATH"
_RUN_SECONDS = 600


@dataclass(frozen=True, slots=True)
class Etcd:
    """An installed etcd: the paths of the server and of the restore tool, and the major and minor version."""

    server: str
    tool: str
    version: tuple[int, int]


def find_etcd() -> Etcd:
    """Return the etcd on the PATH.

    Raises:
        ProgramError: it or its tool is missing, or it is too old.

    """
    server = find_program("etcd")
    if not server or Path(server).resolve().name == "sextant":  # a link to Sextant's own store, which has no Raft
        raise ProgramError(f"etcd is not installed: {_REMEDY}")
    found = re.search(r"^etcd Version: (\d+)\.(\d+)", _run(server, "--version"), re.MULTILINE)
    if found is None or (version := (int(found[1]), int(found[2]))) < _OLDEST:
        raise ProgramError(f"{server} is not etcd 3.4 or later: {_REMEDY}")
    # etcdutl came with 3.5, and etcdctl lost 'snapshot restore' in 3.6
    names = [*(["etcdutl"] if version >= (3, 5) else []), *(["etcdctl"] if version < (3, 6) else [])]
    beside = [str(path) for name in names if (path := Path(server).with_name(name)).exists()]
    if not (tool := next(filter(None, [*beside, *map(find_program, names)]), "")):
        raise ProgramError(f"{names[0]} is not installed: {_REMEDY}")
    return Etcd(server, tool, version)


def restore_snapshot(etcd: Etcd, snapshot: Path, target: Path, member: Member) -> None:
    """Make ``target`` the data directory of a new cluster that has the contents of ``snapshot`` and one member.

    The cluster gets a random id, so the members of an earlier cluster cannot talk to it.
    """
    url = peer_url(member.address)
    _run(
        *(etcd.tool, "snapshot", "restore", str(snapshot), f"--data-dir={target}", f"--name={member.name}"),
        *(f"--initial-cluster={member.name}={url}", f"--initial-advertise-peer-urls={url}"),
        f"--initial-cluster-token={secrets.token_hex(16)}",
    )


def require_startable(layout: Layout, member: Member) -> None:
    """Raise if the member was removed or has lost its data. Raft is unsafe if a voter forgets what it has promised."""
    again = f"run '{to_type('join', '--control-plane', '...', layout=layout)}' with a new token"
    if member.phase == "removed":
        forget = forget_advice(layout)
        raise MemberError(f"{member.name} was removed from its cluster: {again}, or delete its state with {forget}")
    _finish_exchange(layout, member)
    if has_data(layout):
        return
    if member.phase == "member":
        raise MemberError(
            f"etcd's data in {data_directory(layout)} is missing: run 'sextant member remove {member.name}' on another "
            f"control plane and then {again}, or restore a backup"
        )
    if not member.peers:
        raise MemberError(f"this machine has not finished joining: {again}, or with the same one")


def _finish_exchange(layout: Layout, member: Member) -> None:
    """Move the new data in, if a reset or restore was killed just after it had moved the old data out."""
    data = data_directory(layout)
    ready = data.with_suffix(".new") / "ready"
    if member.phase == "member" and ready.exists() and not data.exists():
        ready.rename(data)


def server_arguments(etcd: Etcd, layout: Layout, member: Member) -> list[str]:
    """Return etcd's flags, after creating or renewing the certificates that they name.

    The cluster state is always ``existing``: etcd never starts an empty cluster by itself.
    """
    pki, own = EtcdPKI(layout), peer_url(member.address)
    pair = pki.ensure_member(member.address)
    tls = {"cert-file": pair.certificate, "key-file": pair.key, "trusted-ca-file": pki.ca_file}
    members = {**member.peers, member.name: member.address}
    staged = "experimental-" if etcd.version < (3, 6) else ""
    return [
        *(f"--name={member.name}", f"--data-dir={data_directory(layout)}"),
        f"--listen-client-urls={client_url(LOOPBACK)},{client_url(member.address)}",
        f"--listen-metrics-urls=unix://{METRICS_SOCKET}",  # so that no scraper needs a key to the data
        f"--advertise-client-urls={client_url(member.address)}",
        *(f"--listen-peer-urls={own}", f"--initial-advertise-peer-urls={own}"),
        f"--initial-cluster={','.join(f'{name}={peer_url(address)}' for name, address in members.items())}",
        "--initial-cluster-state=existing",
        *(f"--{side}{flag}={path}" for side in ("", "peer-") for flag, path in tls.items()),
        *("--client-cert-auth", "--peer-client-cert-auth"),
        # A machine with several addresses may connect from another than the advertised one.
        f"--{staged}peer-skip-client-san-verification",
        f"--{staged}watch-progress-notify-interval=5s",
        "--pre-vote",  # a member that returns from a partition does not depose the leader
        *("--logger=zap", "--log-outputs=stderr"),
    ]


def exec_server(layout: Layout, member: Member) -> NoReturn:
    """Replace this process with the member's etcd."""
    require_startable(layout, member)
    etcd = find_etcd()
    environment = _environment() | {name: os.environ.get(name, default) for name, default in TUNABLE.items()}
    server = os.path.abspath(etcd.server)  # noqa: PTH100 - a link keeps its name
    arguments = server_arguments(etcd, layout, member)
    os.chdir(layout.run)
    os.execve(server, [server, *arguments], environment)  # noqa: S606


def _environment() -> dict[str, str]:
    """Return the environment without etcd's variables, which would conflict with the flags or add to them.

    It has no proxy either: etcd talks only to its peers, which ``NO_PROXY`` need not name.
    """
    ours = ("ETCD_", "ETCDCTL_", "ETCDUTL_")
    return {
        name: value
        for name, value in os.environ.items()
        if not (name.startswith(ours) or name.upper().endswith("_PROXY")) or name == "ETCD_UNSUPPORTED_ARCH"
    }


def _run(*command: str) -> str:
    return blocking_output(*command, env=_environment(), timeout_seconds=_RUN_SECONDS)
