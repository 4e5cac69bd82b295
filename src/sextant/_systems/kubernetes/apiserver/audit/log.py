"""The file of audit events: one JSON line each, mode 0600, rotated by size."""

import glob
import logging
import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.foundation.platform.files import make_private_dir, open_private
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.apiserver.audit.policy import Policy

STDOUT = Path("-")
_EVENTS = PROCESS.counter("apiserver_audit_event_total", "Audit events made.")
_ERRORS = PROCESS.counter("apiserver_audit_error_total", "Audit events that could not be written.", "plugin")
_log = logging.getLogger("sextant.apiserver.audit")


@dataclass(frozen=True, slots=True)
class AuditConfig:
    """Audit log settings. A limit of 0 means unlimited."""

    policy: Policy
    path: Path
    max_bytes: int = 100 << 20
    max_backups: int = 10
    max_age_days: int = 0


class AuditLog:
    """The audit log file. A failed write is logged and counted but does not fail the request."""

    def __init__(self, config: AuditConfig, clock: Clock) -> None:
        self._config = config
        self._clock = clock
        self._file = self._open()

    def write(self, line: bytes | bytearray) -> None:
        if self._file.closed:
            return
        _EVENTS.inc()
        try:
            self._file.write(line)
            self._file.flush()
            if self._config.path != STDOUT and 0 < self._config.max_bytes <= os.fstat(self._file.fileno()).st_size:
                self._rotate()
        except OSError as error:
            _ERRORS.inc("log")
            _log.warning("an audit event could not be written to %s: %s", self._config.path, error)

    def close(self) -> None:
        if self._config.path != STDOUT:
            self._file.close()

    def _open(self) -> BinaryIO:
        if self._config.path == STDOUT:
            return sys.stdout.buffer
        make_private_dir(self._config.path.parent, parents=True, exist_ok=True)
        return os.fdopen(open_private(self._config.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND), "ab")

    def _rotate(self) -> None:
        config, path, now = self._config, self._config.path, self._clock.now()
        if path.exists():
            path.rename(path.with_stem(f"{path.stem}-{meta.rfc3339_micro(now)[:-1].replace(':', '-')}"))
        full, self._file = self._file, self._open()
        full.close()
        backups = path.parent.glob(f"{glob.escape(path.stem)}-????-??-??T??-??-??.*{glob.escape(path.suffix)}")
        for newer, backup in enumerate(sorted(backups, reverse=True)):
            if 0 < config.max_backups <= newer or 0 < config.max_age_days * 86400 < now - backup.stat().st_mtime:
                backup.unlink()
