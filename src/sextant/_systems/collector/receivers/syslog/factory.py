"""The factory of ``syslog``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.syslog.config import SyslogConfig
from sextant._systems.collector.receivers.syslog.receiver import SyslogReceiver

FACTORY = receiver("syslog", SyslogConfig, SyslogReceiver, {Signal.LOGS: Stability.BETA})
