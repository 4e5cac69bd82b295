"""The ``watch`` command: prints changes to keys, or runs a command for each."""

import asyncio
import os
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import click

from sextant._shared.foundation.errors import flatten
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.engine import CompactedError, Event, WatchBatch, WatchRequest, prefix_end
from sextant._systems.etcd.etcd_client import ClientWatch
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.ranges import TO_THE_END
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.errors import INTERRUPTED, INVALID_INPUT, CommandError
from sextant._tools.cli.commands.store.keys import kv_lines
from sextant._tools.cli.commands.store.printers import Line, Output, Reply, json_of, print_lines
from sextant._tools.cli.commands.store.processes import run_to_end
from sextant._tools.cli.commands.store.quoting import quote, words_of
from sextant._tools.cli.commands.store.settings import Command, Settings


@dataclass(frozen=True, slots=True)
class WatchSpec:
    """A watch request, and the command to run for each event."""

    request: WatchRequest
    command: tuple[str, ...] = ()


class WatchCommand(Command):
    """The ``watch`` command, which treats everything after ``--`` as a command to run."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words, command = split_command(args)
        ctx.params["command"] = command
        return super().parse_args(ctx, words)


def split_command(args: Sequence[str]) -> tuple[list[str], tuple[str, ...]]:
    """Split the arguments at ``--`` into the watch's own arguments and the command to run."""
    if "--" not in args:
        return list(args), ()
    at = args.index("--")
    if at == len(args) - 1:
        raise click.UsageError("bad number of arguments (found separator --, but no commands)")
    return list(args[:at]), tuple(args[at + 1 :])


@click.command(cls=WatchCommand)
@click.argument("words", nargs=-1, metavar="[KEY [RANGE_END]] [-- COMMAND [ARGUMENT]...]")
@click.option("--prefix", is_flag=True, help="Every key that starts with KEY.")
@click.option("--rev", default=0, help="From this revision on.  [default: from now on]")
@click.option("--prev-kv", is_flag=True, help="Also print the previous key-value pair.")
@click.option("--progress-notify", is_flag=True, help="Print periodic progress notifications.")
@click.option("-i", "--interactive", is_flag=True, help="Read watches from standard input, not from the command line.")
@click.pass_obj
def watch(settings: Settings, /, words: tuple[str, ...], interactive: bool, **given: Any) -> int:
    """Watch keys and print their changes until interrupted. COMMAND runs for each change; its failure ends the watch.

    ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END can be set instead of KEY and RANGE_END. COMMAND receives the event in
    ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE, all quoted. ETCD_WATCH_REVISION is the last revision of
    the changes that arrived together.

    \b
    Examples:
      sextant store watch /registry/ --prefix
      sextant store watch greeting --rev 1200 -w json
      sextant store watch /config/ --prefix -- systemctl reload proxy
    """
    if interactive:
        if words or any(given.values()):
            click.echo("Warning: --interactive ignores a key, watch options and a command given beside it", err=True)
        return settings.run(lambda client: InteractiveWatches(settings, client).take())
    wanted = watch_of(words, **given)
    return settings.run(lambda client: _follow(settings, client, wanted))


def watch_of(words: Sequence[str], *, command: tuple[str, ...], prefix: bool, rev: int, **given: bool) -> WatchSpec:
    """Build a watch request from the arguments and options."""
    words = [*_from_environment(words), *words]
    if not 1 <= len(words) <= 2:
        raise click.UsageError("bad number of arguments: want a key, or a key and a range end")
    key = os.fsencode(words[0])
    range_end = os.fsencode(words[1]) if len(words) > 1 else b""
    if prefix:
        if range_end:
            raise click.UsageError("`range_end` and `--prefix` are mutually exclusive")
        key, range_end = (key, prefix_end(key)) if key else (b"\0", TO_THE_END)
    return WatchSpec(WatchRequest(key, range_end, rev, **given), command)


def _from_environment(words: Sequence[str]) -> list[str]:
    key, range_end = (os.environ.get(f"ETCDCTL_WATCH_{name}", "") for name in ("KEY", "RANGE_END"))
    if not key and range_end:
        raise click.UsageError(f"ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={range_end!r}")
    if key and words:
        raise click.UsageError(f"both ETCDCTL_WATCH_KEY={key!r} and the key {words[0]!r} are given")
    return [word for word in (key, range_end) if word]


# until interrupted


async def _follow(settings: Settings, client: Client, wanted: WatchSpec) -> None:
    if settings.write_out != "simple":
        # events come on a stream, without the header that is printed with them
        await client.learn_header()
    await _print(settings, client, await client.watch(wanted.request), wanted.command)
    raise CommandError("watch is canceled by the server", INTERRUPTED)


async def _print(settings: Settings, client: Client, opened: ClientWatch, command: Sequence[str]) -> None:
    """Print a watch's events until it ends."""
    try:
        async for batch in opened:
            if not batch.events:
                click.echo(f"progress notify: {batch.revision}")
            elif settings.write_out == "simple":
                print_lines(_event_lines(settings.output, batch.events))
            else:
                settings.output.show(_reply(client, batch), (), _document)
            for event in batch.events if command else ():
                await run_to_end(command, _variables(batch, event))
    except CompactedError as error:
        click.echo(f"watch was canceled ({error}): compacted to revision {error.compact_revision}", err=True)


def _event_lines(output: Output, events: Sequence[Event]) -> Iterator[Line]:
    for event in events:
        yield event.type.name
        if event.prev_kv is not None:
            yield from kv_lines(output, convert.kv_fields(event.prev_kv))
        yield from kv_lines(output, convert.kv_fields(event.kv))


def _reply(client: Client, batch: WatchBatch) -> Reply:
    header = client.reply.fields.get("header", {}) | {"revision": batch.revision}
    events = [convert.event_fields(event) for event in batch.events]
    return Reply(SCHEMA["WatchResponse"], {"header": header, "events": events})


def _document(reply: Fields) -> dict[str, object]:
    events = [json_of(SCHEMA["Event"], event) for event in reply["events"]]
    over = {"CompactRevision": 0, "Canceled": False, "Created": False}
    return {"Header": reply["header"], "Events": events} | over


def _variables(batch: WatchBatch, event: Event) -> dict[str, str]:
    return {
        "ETCD_WATCH_REVISION": str(batch.revision),
        "ETCD_WATCH_EVENT_TYPE": quote(event.type.name.encode()),
        "ETCD_WATCH_KEY": quote(event.kv.key),
        "ETCD_WATCH_VALUE": quote(event.kv.value),
    }


# as it is told


class InteractiveWatches:
    """Interactive mode: opens a watch for each input line and prints all their events."""

    def __init__(self, settings: Settings, client: Client) -> None:
        self._settings = settings
        self._client = client
        self._opened: list[ClientWatch] = []

    async def take(self) -> None:
        """Read watch commands from standard input and run them, until EOF or an output error."""
        if self._settings.write_out != "simple":
            await self._client.learn_header()
        try:
            async with asyncio.TaskGroup() as tasks:
                await self._follow(typed_lines(), tasks)
        except ExceptionGroup as errors:
            raise flatten(errors)[0] from errors

    async def _follow(self, lines: asyncio.Queue[bytes], tasks: asyncio.TaskGroup) -> None:
        while line := await lines.get():
            text = os.fsdecode(line).strip()
            try:
                await self._carry_out(words_of(text), tasks)
            except (click.UsageError, ValueError) as error:
                reason = error.format_message() if isinstance(error, click.UsageError) else str(error)
                click.echo(f"Invalid command: {text} ({reason})", err=True)
        raise CommandError("error reading watch request line: EOF", INVALID_INPUT)

    async def _carry_out(self, words: list[str], tasks: asyncio.TaskGroup) -> None:
        if words == ["progress"]:
            for opened in self._opened:
                opened.request_progress()
        elif words[:1] == ["watch"]:
            given = watch.make_context("watch", words[1:]).params
            del given["interactive"]
            wanted = watch_of(**given)
            opened = await self._client.watch(wanted.request)
            self._opened.append(opened)
            tasks.create_task(_print(self._settings, self._client, opened, wanted.command))
        else:
            raise ValueError("watch and progress supported")


def typed_lines() -> asyncio.Queue[bytes]:
    """Return a queue of standard input's lines, with an empty one at EOF.

    A daemon thread reads them, so blocked input cannot keep the process alive.
    """
    lines: asyncio.Queue[bytes] = asyncio.Queue()
    loop = asyncio.get_running_loop()

    def read() -> None:
        with open(0, "rb", buffering=0, closefd=False) as source:
            while line := source.readline():
                loop.call_soon_threadsafe(lines.put_nowait, line)
        loop.call_soon_threadsafe(lines.put_nowait, b"")

    threading.Thread(target=read, name="standard input", daemon=True).start()
    return lines
