"""Online backup of a running cluster: snapshots of the store, served by the control plane."""

import asyncio
import contextlib
import logging
import shutil
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.unix_sockets import short_address
from sextant._systems.etcd import snapshot
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.etcd.engine import StoreError

SOCKET_NAME = "snapshot.sock"
ANSWER_SECONDS = 300.0

logger = logging.getLogger("sextant.backup")


async def serve_snapshots(layout: Layout, components: Mapping[str, Any]) -> None:
    """Serve snapshots of the embedded store on a Unix socket, for online backups.

    Runs in the control plane process; only the owner can connect.
    """
    if not isinstance(engine := components.get("store"), EmbeddedEngine):
        return
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_UNIX) as listener:
        (layout.run / SOCKET_NAME).unlink(missing_ok=True)
        with short_address(layout.run / SOCKET_NAME) as address:
            listener.bind(address)
        (layout.run / SOCKET_NAME).chmod(0o600)
        listener.listen()
        listener.setblocking(False)
        while True:
            connection, _ = await loop.sock_accept(listener)
            try:
                with connection, contextlib.closing(await engine.snapshot()) as taken:
                    for chunk in taken.chunks():
                        await asyncio.wait_for(loop.sock_sendall(connection, chunk), ANSWER_SECONDS)
            except (OSError, StoreError) as error:
                logger.warning("a snapshot of the store was not sent: %s", error)


def fetch_store(layout: Layout, directory: Path) -> Path:
    """Copy the running store, as of one revision, into ``directory`` and return the copy's path.

    Raises:
        SextantError: the control plane does not answer, or its snapshot is incomplete.

    """
    file = directory / "snapshot"
    try:
        with socket.socket(socket.AF_UNIX) as connection, short_address(layout.run / SOCKET_NAME) as address:
            connection.settimeout(ANSWER_SECONDS)
            connection.connect(address)
            with connection.makefile("rb") as source, file.open("wb") as target:
                shutil.copyfileobj(source, target)
        snapshot.restore(file, directory / "store")
    except (OSError, snapshot.SnapshotError) as error:
        raise SextantError(f"the control plane in {layout.root} gave no snapshot of its store: {error}") from error
    file.unlink()
    return directory / "store"
