"""``endpoint``: the health, status and hash of each server."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, NamedTuple

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.engine import RangeRequest, StoreError
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.errors import CommandError
from sextant._tools.cli.commands.store.printers import Line, field_lines, json_of
from sextant._tools.cli.commands.store.quoting import quote
from sextant._tools.cli.commands.store.settings import Command, Group, Settings, remember

_CLOCK = SystemClock()
type Question = Callable[[Client], Coroutine[Any, Any, object]]


class EndpointResult(NamedTuple):
    """One endpoint's response or error."""

    target: str
    reply: Fields
    error: str = ""


def cluster_option(*, hidden: bool = False) -> Callable[[Any], Any]:
    return click.option(
        "--cluster",
        is_flag=True,
        default=None,
        hidden=hidden,
        expose_value=False,
        callback=remember,
        help="Use all cluster members instead of --endpoints.",
    )


async def targets_of(settings: Settings, client: Client) -> list[str]:
    """Return the endpoints to query: those given, or all members' with ``--cluster``."""
    if not settings.cluster:
        return settings.targets
    return [url for member in await client.members() for url in member.get("clientURLs", ())]


async def ask_each(settings: Settings, client: Client, question: Question) -> list[EndpointResult]:
    """Call ``question`` with a client for each etcd endpoint in turn, and return each one's response or error."""
    options, answers = settings.options(), list[EndpointResult]()
    for target in await targets_of(settings, client):
        async with settings.client(target, options=options) as one:
            try:
                await question(one)
                answers.append(EndpointResult(target, one.reply.fields))
            except StoreError as error:
                answers.append(EndpointResult(target, {}, str(error)))
    return answers


def told_failures(answers: Sequence[EndpointResult], what: str) -> int:
    """Print an error for each endpoint that failed, and return the exit code.

    ``what`` names the requested information, such as "status".
    """
    failed = [answer for answer in answers if answer.error]
    for answer in failed:
        click.echo(f"Failed to get the {what} of endpoint {answer.target} ({answer.error})", err=True)
    return exit_codes.FAILURE if failed else exit_codes.OK


@click.group(cls=Group)
@cluster_option(hidden=True)
def endpoint() -> None:
    """Show the health, status and hashes of endpoints.

    \b
    Examples:
      sextant store endpoint health --cluster
      sextant store endpoint status -w table
      sextant store endpoint hashkv --rev 1200
    """


# health


class Health(NamedTuple):
    target: str
    took: str
    error: str

    @property
    def document(self) -> dict[str, object]:
        found = {"endpoint": self.target, "health": not self.error, "took": self.took}
        return found | ({"error": self.error} if self.error else {})

    @property
    def row(self) -> list[str]:
        return [self.target, str(not self.error).lower(), self.took, self.error]

    @property
    def field_lines(self) -> list[str]:
        health = str(not self.error).lower()
        first = [f'"Endpoint" : {_quoted(self.target)}', f'"Health" : {health}']
        return [*first, f'"Took" : {self.took}', f'"Error" : {self.error}', ""]


@endpoint.command()
@cluster_option()
@click.pass_obj
def health(settings: Settings) -> int:
    """Check that endpoints respond and have no alarms.

    \b
    Examples:
      sextant store endpoint health --cluster
    """

    async def work(client: Client) -> None:
        options = settings.options()
        targets = await targets_of(settings, client)
        found = await asyncio.gather(
            *(_examine(settings.client(target, options=options), target) for target in targets)
        )
        if settings.write_out == "simple":
            for answer in found:
                state = (
                    f"unhealthy: failed to commit proposal: {answer.error}"
                    if answer.error
                    else f"healthy: successfully committed proposal: took = {answer.took}"
                )
                click.echo(f"{answer.target} is {state}", err=bool(answer.error))
        else:
            header = ["endpoint", "health", "took", "error"]
            lines = [line for answer in found for line in answer.field_lines]
            settings.output.show_rows(
                header, [answer.row for answer in found], [answer.document for answer in found], lines
            )
        if any(answer.error for answer in found):
            raise CommandError("unhealthy cluster")

    return settings.run(work)


async def _examine(client: Client, target: str) -> Health:
    """Check an endpoint's health with a quorum read and an alarm query."""
    began, error = _CLOCK.monotonic(), ""
    async with client:
        try:
            await _read_any(client)
            took = _CLOCK.monotonic() - began
            if alarms := await client.alarms():
                error = "Active Alarm(s): " + " ".join(alarm.name for _, alarm in alarms)
        except StoreError as refusal:
            took, error = _CLOCK.monotonic() - began, str(refusal)
    return Health(target, f"{took * 1000:.6f}ms", error)


async def _read_any(client: Client) -> None:
    try:
        await client.range(RangeRequest(b"health"))
    except RefusedError as error:
        # an answer too: the majority was asked for it
        if error.reason is not Reason.PERMISSION_DENIED:
            raise


# status

STATUS_HEADER = (
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
)


@click.command(cls=Command)
@cluster_option()
@click.pass_obj
def status(settings: Settings) -> int:
    """Print version, size, role and alarms of servers.

    \b
    Examples:
      sextant store endpoint status -w table
      sextant store endpoint status --cluster -w json
    """

    async def work(client: Client) -> int:
        answers = await ask_each(settings, client, lambda one: one.status())
        found = [answer for answer in answers if not answer.error]
        message = SCHEMA["StatusResponse"]
        documents = [{"Endpoint": answer.target, "Status": json_of(message, answer.reply)} for answer in found]
        lines = [line for answer in found for line in _status_fields(answer)]
        settings.output.show_rows(STATUS_HEADER, [_status_row(answer) for answer in found], documents, lines)
        return told_failures(answers, "status")

    return settings.run(work)


endpoint.add_command(status)


def _status_row(answer: EndpointResult) -> list[str]:
    get, own_id = answer.reply.get, answer.reply.get("header", {}).get("member_id", 0)
    size, used, downgrade = get("dbSize", 0), get("dbSizeInUse", 0), get("downgradeInfo", {})
    row = [answer.target, f"{own_id:x}", get("version", ""), get("storageVersion", "")]
    row += [size_text(size), size_text(used), f"{100 - used * 100 // (size or 1)}%", size_text(get("dbSizeQuota", 0))]
    row += [str(get("leader", 0) == own_id).lower(), str(get("isLearner", False)).lower()]
    row += [str(get(name, 0)) for name in ("raftTerm", "raftIndex", "raftAppliedIndex")]
    return [
        *row,
        ", ".join(get("errors", ())),
        downgrade.get("targetVersion", ""),
        str(downgrade.get("enabled", False)).lower(),
    ]


_STATUS_NUMBERS = {
    "DBSize": "dbSize",
    "DBSizeInUse": "dbSizeInUse",
    "DBSizeQuota": "dbSizeQuota",
    "Leader": "leader",
    "RaftIndex": "raftIndex",
    "RaftAppliedIndex": "raftAppliedIndex",
}


def _quoted(text: str) -> str:
    return quote(text.encode())


def _word(value: object) -> str:
    return str(bool(value)).lower()


def _status_fields(answer: EndpointResult) -> Iterator[Line]:
    reply, downgrade = answer.reply, answer.reply.get("downgradeInfo", {})
    yield from field_lines(SCHEMA["ResponseHeader"], reply.get("header", {}))
    yield f'"Version" : {_quoted(reply.get("version", ""))}'
    yield f'"StorageVersion" : {_quoted(reply.get("storageVersion", ""))}'
    for label, name in _STATUS_NUMBERS.items():
        yield f'"{label}" : {reply.get(name, 0)}'
    yield f'"IsLearner" : {_word(reply.get("isLearner"))}'
    yield f'"Errors" : [{" ".join(reply.get("errors", ()))}]'
    yield f'"Endpoint" : {_quoted(answer.target)}'
    yield f'"DowngradeTargetVersion" : {_quoted(downgrade.get("targetVersion", ""))}'
    yield from (f'"DowngradeEnabled" : {_word(downgrade.get("enabled"))}', "")


def size_text(size: float) -> str:
    """Format a byte count with SI units: ``21 kB``, ``2.1 GB``."""
    if size < 10:
        return f"{size:.0f} B"
    for unit in ("B", "kB", "MB", "GB", "TB", "PB"):
        if round(size, 1) < 1000 or unit == "PB":
            break
        size /= 1000
    return f"{size:.1f} {unit}" if round(size, 1) < 10 else f"{size:.0f} {unit}"


# hashes


@endpoint.command()
@click.option("--rev", default=0, help="Only changes up to this revision.  [default: all]")
@cluster_option()
@click.pass_obj
def hashkv(settings: Settings, rev: int) -> int:
    """Print each endpoint's hash of its key-value history, for comparing members.

    \b
    Examples:
      sextant store endpoint hashkv --rev 1200
    """

    async def work(client: Client) -> int:
        answers = await ask_each(settings, client, lambda one: one.hash_kv(rev))
        found = [answer for answer in answers if not answer.error]
        message = SCHEMA["HashKVResponse"]
        documents = [{"Endpoint": answer.target, "HashKV": json_of(message, answer.reply)} for answer in found]
        rows = [
            [answer.target, *(str(answer.reply.get(name, 0)) for name in ("hash", "hash_revision"))] for answer in found
        ]
        lines = [line for answer in found for line in _hash_fields(answer)]
        settings.output.show_rows(["endpoint", "hash", "hash_revision"], rows, documents, lines)
        return told_failures(answers, "hash")

    return settings.run(work)


def _hash_fields(answer: EndpointResult) -> Iterator[Line]:
    yield from field_lines(SCHEMA["ResponseHeader"], answer.reply.get("header", {}))
    yield f'"Endpoint" : {_quoted(answer.target)}'
    yield from (
        f'"{label}" : {answer.reply.get(name, 0)}'
        for label, name in (("Hash", "hash"), ("HashRevision", "hash_revision"))
    )
    yield ""
