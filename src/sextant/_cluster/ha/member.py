"""The record of this machine's etcd member, ``etcd/member.json``. See docs/format/machines.md."""

from pathlib import Path
from typing import Literal
from urllib.parse import urlencode

import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ETCD_CLIENT_PORT, ETCD_PEER_PORT, LOOPBACK
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import make_dir, write_if_changed

Phase = Literal["joining", "member", "removed"]


class MemberError(SextantError):
    """An operation on the etcd cluster's membership is impossible; the message says what to do."""


class Member(msgspec.Struct, frozen=True):
    """The identity and state of this machine's etcd member."""

    version: Literal[1]
    name: str
    address: str
    phase: Phase
    """Only a member that is ``joining`` may start without data."""
    peers: dict[str, str] = {}
    """The other members' addresses by name, as last seen."""
    cluster_id: int = 0
    """The etcd cluster's id; 0 until the member has run."""
    has_pod_range: bool = True
    """False if the machine joined without a node, so that the pod range in its settings is not its own."""


def member_file(layout: Layout) -> Path:
    return layout.etcd / "member.json"


def data_directory(layout: Layout) -> Path:
    """Return etcd's ``--data-dir``."""
    return layout.etcd / "data"


def has_data(layout: Layout) -> bool:
    """Whether etcd's data directory has a write-ahead log, which is how etcd tells a restart from a first start."""
    return any(data_directory(layout).glob("member/wal/*.wal"))


def load_member(layout: Layout) -> Member | None:
    """Return this machine's member, or None if it has none."""
    try:
        return msgspec.json.decode(member_file(layout).read_bytes(), type=Member)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise MemberError(f"{member_file(layout)} cannot be read: {error}") from error


def require_member(layout: Layout) -> Member:
    if (member := load_member(layout)) is None:
        raise MemberError(
            f"there is no etcd member in {layout.root}: this needs a control plane that was started with "
            "'sextant up --ha' or 'sextant join --control-plane'"
        )
    return member


def save_member(layout: Layout, member: Member) -> None:
    make_dir(layout.etcd)
    write_if_changed(member_file(layout), msgspec.json.encode(member))


def peer_url(address: str) -> str:
    return f"https://{address}:{ETCD_PEER_PORT}"


def client_url(address: str) -> str:
    return f"https://{address}:{ETCD_CLIENT_PORT}"


def store_url(layout: Layout) -> str:
    """Return the ``etcd://`` URL by which the API server reaches the local member.

    It uses no other member, so a machine that is cut off from the quorum fails its readiness check.
    """
    pki = layout.etcd_pki
    files = {"ca": pki / "ca.crt", "cert": pki / "client.crt", "key": pki / "client.key"}
    return f"etcd://{LOOPBACK}:{ETCD_CLIENT_PORT}?{urlencode(files, safe='/')}"
