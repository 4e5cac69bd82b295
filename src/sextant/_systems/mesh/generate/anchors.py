"""Stand-ins for the filters of Istio's proxy that upstream Envoy lacks, so that EnvoyFilters can name them.

An anchor holds the filter's position in a chain while patches are applied, and is removed afterwards.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject

_EXCHANGE: Final = "istio.metadata_exchange"
_STATS: Final = "istio.stats"
_GRPC_STATS: Final = "envoy.filters.http.grpc_stats"
_FAULT: Final = "envoy.filters.http.fault"
_AUTHENTICATION: Final = (_EXCHANGE, "envoy.filters.http.ext_authz", "envoy.filters.http.jwt_authn")
_MARK: Final = "is_anchor"


def add_anchors(listener: JSONObject, *, is_inbound: bool) -> None:
    """Insert the anchors into a generated listener's chains, in the order of Istio's listener builder."""
    for chain in _chains(listener):
        filters = chain["filters"]
        if http := filters[-1].get("typed_config", {}).get("http_filters"):
            _insert(http, 0, _EXCHANGE)
            for name in (_GRPC_STATS,) if is_inbound else (_GRPC_STATS, "istio.alpn"):
                _insert(http, _position(http, _FAULT), name)
            _insert(http, len(http) - 1, _STATS)
        else:
            _insert(filters, len(filters) - 1, _STATS)
        if is_inbound or "transport_socket" in chain:
            _insert(filters, 0, _EXCHANGE)


def remove_anchors(listener: JSONObject) -> None:
    for chain in _chains(listener):
        lists = (chain["filters"], *(one.get("typed_config", {}).get("http_filters", []) for one in chain["filters"]))
        for filters in lists:
            filters[:] = [one for one in filters if _MARK not in one]


def class_position(filters: Sequence[JSONMapping], filter_class: str) -> int:
    """Return where the operation ``ADD`` puts a network or HTTP filter of a ``filterClass``: never after the last."""
    if filter_class == "AUTHN":
        return max((place + 1 for place, one in enumerate(filters) if one.get("name") in _AUTHENTICATION), default=0)
    successors = {"AUTHZ": (_GRPC_STATS, _STATS), "STATS": (_STATS,)}
    return _position(filters, *successors.get(filter_class, ()))


def _chains(listener: JSONMapping) -> Iterator[JSONObject]:
    chains = (*listener.get("filter_chains", ()), listener.get("default_filter_chain"))
    return (chain for chain in chains if chain and chain.get("filters"))


def _position(filters: Sequence[JSONMapping], *names: str) -> int:
    """Return the index of the first filter with one of the names, or else that of the last filter."""
    return next((place for place, one in enumerate(filters) if one.get("name") in names), len(filters) - 1)


def _insert(filters: list[JSONObject], place: int, name: str) -> None:
    if all(one.get("name") != name for one in filters):
        filters.insert(place, {"name": name, _MARK: True})
