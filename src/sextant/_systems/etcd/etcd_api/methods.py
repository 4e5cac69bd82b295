"""The table of all etcd API methods, by name."""

from collections.abc import Mapping
from functools import cached_property

from sextant._systems.etcd.etcd_api.authentication import Authentication
from sextant._systems.etcd.etcd_api.concurrency import Elections, Locks
from sextant._systems.etcd.etcd_api.context import ApiContext, Unary
from sextant._systems.etcd.etcd_api.kv import KV
from sextant._systems.etcd.etcd_api.leases import Leases
from sextant._systems.etcd.etcd_api.maintenance import Maintenance
from sextant._systems.etcd.etcd_api.watches import WatchService


class Methods:
    """The etcd API services of one member, and their methods."""

    def __init__(self, api: ApiContext) -> None:
        self.api = api
        self.kv = KV(api)
        self.leases = Leases(api)
        self.watch = WatchService(api)
        self.maintenance = Maintenance(api)
        self.elections = Elections(api)
        self._others = (Locks(api).unary, Authentication(api).unary)

    @cached_property
    def unary(self) -> Mapping[str, Unary]:
        """The handlers of the unary methods, keyed by ``package.Service/Method``."""
        found: dict[str, Unary] = {}
        known = (self.kv.unary, self.leases.unary, self.maintenance.unary, self.elections.unary, *self._others)
        for methods in known:
            found |= methods
        return found
