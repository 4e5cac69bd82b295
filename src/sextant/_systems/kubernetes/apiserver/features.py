"""The parts of an API server that write objects of their own or call other servers. It runs those on its list."""

from enum import Enum, auto


class Feature(Enum):
    BOOTSTRAP = auto()
    """The objects that a cluster starts with."""
    ROLES = auto()
    """The aggregation of cluster roles, and the indexes without which the authorizers grant nothing."""
    WEBHOOKS = auto()
    AGGREGATION = auto()
    POLICY_TYPE_CHECKING = auto()
    HISTORY = auto()
    IP_ADDRESSES = auto()
