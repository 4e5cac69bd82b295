"""A mail server and a webhook on loopback, which write down what Alertmanager sends them.

``python -m tests.support.alert_destinations FILE`` appends a JSON line to FILE for each message.
"""

import asyncio
import email
import email.policy
import json
import sys
from functools import partial
from pathlib import Path

import pytest

from sextant._cluster.defaults.alertmanager import PROGRAMS
from tests.support.peers import find_peer

SMTP_PORT, HTTP_PORT = 2525, 8025
COMMAND = [sys.executable, "-m", __spec__.name]
needs_alertmanager = pytest.mark.skipif(not any(map(find_peer, PROGRAMS)), reason="Alertmanager is not installed")


def received(file: Path, kind: str, text: str) -> list[str]:
    """Return the messages with ``text`` that have come by ``mail``, or to the webhook's path ``kind``."""
    records = map(json.loads, file.read_text().splitlines() if file.exists() else [])
    return [body for way, body in records if way == kind and text in body]


def _note(file: Path, kind: str, body: str) -> None:
    with file.open("a") as output:
        output.write(json.dumps([kind, body]) + "\n")


async def _serve_mail(file: Path, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"220 mock\r\n")
    while (line := await reader.readline()) and not line.startswith(b"QUIT"):
        if line.startswith(b"DATA"):
            writer.write(b"354 go on\r\n")
            message = email.message_from_bytes(await reader.readuntil(b"\r\n.\r\n"), policy=email.policy.default)
            _note(file, "mail", f"{message['To']}\n{message['Subject']}\n{message.get_body().get_content()}")
        writer.write(b"250 ok\r\n")
    writer.write(b"221 bye\r\n")
    writer.close()


async def _serve_webhook(file: Path, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Accept any request, except for the path ``/refusing``."""
    request, *fields = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split("\r\n")
    length = next(int(field.partition(":")[2]) for field in fields if field.startswith("content-length"))
    path, body = request.split()[1], await reader.readexactly(length)
    _note(file, path, body.decode())
    status = b"403 Forbidden" if path == "/refusing" else b"200 OK"
    writer.write(b"HTTP/1.1 " + status + b"\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok")
    writer.close()


async def _main(file: Path) -> None:
    async with (
        await asyncio.start_server(partial(_serve_mail, file), "127.0.0.1", SMTP_PORT, limit=1 << 22),
        await asyncio.start_server(partial(_serve_webhook, file), "127.0.0.1", HTTP_PORT),
    ):
        await asyncio.to_thread(sys.stdin.read)  # also ends if the test has started it through nsenter, which forks


if __name__ == "__main__":
    asyncio.run(_main(Path(sys.argv[1])))
