"""etcd's alarms: how they are stored, and what they refuse."""

from collections.abc import Mapping

from sextant._systems.etcd.commit import Changes
from sextant._systems.etcd.engine import Alarm
from sextant._systems.etcd.errors import Reason, RefusedError


class Alarms:
    """The alarms of one store. They outlast the reopening of its log."""

    def __init__(self) -> None:
        self.active: set[Alarm] = set()

    def load(self, meta: Mapping[str, int]) -> None:
        self.active |= {alarm for alarm in Alarm if meta.get(_key(alarm))}

    def switch(self, alarm: Alarm, *, is_on: bool) -> Changes:
        """Activate or clear an alarm, and return the change that stores this."""
        (self.active.add if is_on else self.active.discard)(alarm)
        return Changes(meta={_key(alarm): int(is_on)})

    def check(self) -> None:
        """Raise if an alarm forbids the store to grow."""
        if Alarm.CORRUPT in self.active:
            raise RefusedError(Reason.CORRUPT)
        if Alarm.NOSPACE in self.active:
            raise RefusedError(Reason.NO_SPACE)


def _key(alarm: Alarm) -> str:
    return f"alarm_{alarm.name.lower()}"
