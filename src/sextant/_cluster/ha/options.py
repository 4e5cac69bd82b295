"""Checks the options of ``sextant up`` against this machine's etcd member, before anything is changed."""

import os

from msgspec.structs import replace

from sextant._cluster.ha.founding import require_seed
from sextant._cluster.ha.member import Member, MemberError, load_member, store_url
from sextant._cluster.ha.programs import find_etcd, require_startable
from sextant._cluster.invocation import forget_advice, to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._shared.kube.apimachinery.validation import dns1123_subdomain


def with_managed_etcd(layout: Layout, wanted: ClusterSettings, store_flag: str | None = None) -> ClusterSettings:
    """Return ``wanted`` as the settings of a control plane with its own etcd member.

    ``store_flag`` is the value of ``--store``, if that was given.

    Raises:
        MemberError: the settings do not fit the member, or cannot be those of a new one.
        ProgramError: etcd is not installed.

    """
    member = load_member(layout)
    if wanted.joined:
        raise MemberError(
            f"this machine is a worker: to make it a control plane, run '{to_type('down', layout=layout)}' and "
            f"{forget_advice(layout)}, then 'sextant join --control-plane'"
        )
    if store_flag is not None or (wanted.store and not wanted.ha and member is None):
        raise MemberError("--ha and --store exclude each other: with --ha, the objects are in an etcd of Sextant's own")
    if member is None:
        require_seed(layout)
    else:
        require_startable(layout, member)
        wanted = _as_member(layout, wanted, member)
    if not wanted.advertise_address:
        raise MemberError("--ha needs --advertise-address: the address at which the other machines reach this one")
    if wanted.node and os.geteuid() != 0:
        raise MemberError("a rootless node cannot reach other machines: run --ha as root, or add '--without node'")
    require_member_name(wanted.effective_node_name)
    find_etcd()
    return replace(wanted, ha=True, store=store_url(layout), node_name=wanted.effective_node_name)


def require_member_name(name: str) -> None:
    if dns1123_subdomain(name):
        raise MemberError(
            f"a control plane cannot be named {name!r}: choose a DNS name of lower-case letters, digits, '-' and '.' "
            "with --node-name"
        )


def _as_member(layout: Layout, wanted: ClusterSettings, member: Member) -> ClusterSettings:
    name, address = wanted.node_name or member.name, wanted.advertise_address or member.address
    if (name, address) != (member.name, member.address):
        reset = to_type("member", "reset", "--advertise-address", "ADDRESS", layout=layout)
        raise MemberError(
            f"this machine is the member {member.name} at {member.address}: to change that, remove it and join again; "
            f"the only member of a cluster moves with '{reset}'"
        )
    if wanted.node and not member.has_pod_range:
        raise MemberError("this machine joined without a node, and has no pod range: remove it and join again")
    return replace(wanted, node_name=name, advertise_address=address)
