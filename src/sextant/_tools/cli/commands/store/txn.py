"""The ``txn`` command: reads comparisons and requests from standard input and runs them as one transaction."""

import os
import re
import sys
from collections.abc import Callable, Iterator
from itertools import zip_longest
from typing import Any, overload

import click

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.engine import Compare, CompareResult, CompareTarget, Operation, RangeRequest, TxnRequest
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.errors import INVALID_INPUT, CommandError
from sextant._tools.cli.commands.store.keys import (
    delete,
    delete_request,
    deletion_lines,
    get,
    lease_id,
    put,
    put_lines,
    put_request,
    range_lines,
    range_request,
)
from sextant._tools.cli.commands.store.printers import Line, Output
from sextant._tools.cli.commands.store.quoting import unquote, words_of
from sextant._tools.cli.commands.store.settings import Command, Settings

_TARGETS = {
    "ver": CompareTarget.VERSION,
    "version": CompareTarget.VERSION,
    "c": CompareTarget.CREATE,
    "create": CompareTarget.CREATE,
    "m": CompareTarget.MOD,
    "mod": CompareTarget.MOD,
    "val": CompareTarget.VALUE,
    "value": CompareTarget.VALUE,
    "lease": CompareTarget.LEASE,
}
_RESULTS = {
    "=": CompareResult.EQUAL,
    "!=": CompareResult.NOT_EQUAL,
    ">": CompareResult.GREATER,
    "<": CompareResult.LESS,
}
_QUOTED = r'("(?:[^"\\]|\\.)*")'
_COMPARISON = re.compile(rf"(\w+)\({_QUOTED}\)\s*(\S+)\s+{_QUOTED}")
_REQUESTS: dict[str, tuple[click.Command, Callable[..., Operation]]] = {
    "get": (get, range_request),
    "put": (put, put_request),
    "del": (delete, delete_request),
}


@click.command(cls=Command)
@click.option("-i", "--interactive", is_flag=True, help="Prompt for each section.")
@click.pass_obj
def txn(settings: Settings, interactive: bool) -> int:
    """Run a transaction.

    Standard input has three sections, each ended by an empty line: comparisons, success requests and failure requests.
    Comparisons can test value, version, create, mod and lease.

    \b
    Examples:
      sextant store txn -i
      printf 'version("a") = "0"\\n\\nput a new\\n\\nget a\\n\\n' | sextant store txn
    """

    def part[T](title: str, parse: Callable[[str], T]) -> tuple[T, ...]:
        if interactive:
            click.echo(title)
        return tuple(parse(line) for line in typed_lines())

    request = TxnRequest(
        part("compares:", comparison),
        part("success requests (get, put, del):", operation),
        part("failure requests (get, put, del):", operation),
    )

    async def work(client: Client) -> None:
        await client.txn(request)
        settings.show(client, txn_lines(settings.output, request, client.reply.fields))

    return settings.run(work)


def typed_lines() -> Iterator[str]:
    """Yield lines of standard input up to the next empty line."""
    while line := sys.stdin.buffer.readline():
        if not line.endswith(b"\n"):
            break
        if not line.strip():
            return
        yield os.fsdecode(line).strip()
    raise CommandError("EOF: an empty line must end each of the three parts", INVALID_INPUT)


def comparison(line: str) -> Compare:
    """Parse a comparison such as ``mod("key") > "0"``."""
    found = _COMPARISON.fullmatch(line)
    if found is None:
        raise CommandError(f'malformed comparison: {line} (want TARGET("KEY") = "VALUE")', INVALID_INPUT)
    name, key, sign, operand = found.groups()
    if name not in _TARGETS:
        raise CommandError(
            f"malformed comparison: {line} (unknown target {name}: want value, version, create, mod or lease)",
            INVALID_INPUT,
        )
    if sign not in _RESULTS:
        raise CommandError(f"malformed comparison: {line} (unknown result {sign}: want =, !=, > or <)", INVALID_INPUT)
    target = _TARGETS[name]
    try:
        return Compare(os.fsencode(unquote(key)), target, _RESULTS[sign], _operand(target, unquote(operand)))
    except (ValueError, click.UsageError) as error:
        raise CommandError(f"invalid txn compare request: {line} ({error})", INVALID_INPUT) from None


def _operand(target: CompareTarget, text: str) -> int | bytes:
    if target is CompareTarget.VALUE:
        return os.fsencode(text)
    return lease_id(text) if target is CompareTarget.LEASE else int(text)


def operation(line: str) -> Operation:
    """Parse a transaction's request line, which has the syntax of ``get``, ``put`` or ``del``."""
    try:
        name, *words = words_of(line)
        command, request = _REQUESTS[name]
        context = command.make_context(name, words)
    except (KeyError, ValueError, click.UsageError) as error:
        reason = error.format_message() if isinstance(error, click.UsageError) else "want get, put or del"
        raise CommandError(f"invalid txn request: {line} ({reason})", INVALID_INPUT) from None
    if context.obj != Settings():
        raise CommandError(f"invalid txn request: {line} (how to print is an option of txn itself)", INVALID_INPUT)
    given: dict[str, Any] = context.params
    for presentation in ("print_value_only", "is_meant"):
        given.pop(presentation, None)
    return request(**given)


@overload
def txn_lines(output: Output, reply: Fields) -> Iterator[Line]: ...
@overload
def txn_lines(output: Output, request: TxnRequest, reply: Fields) -> Iterator[Line]: ...
def txn_lines(output: Output, request: Any = None, reply: Any = None) -> Iterator[Line]:  # type: ignore[misc]
    """Format a transaction's reply. Only with the request does a ``--count-only`` range show its count."""
    if reply is None:
        return _reply_lines(output, TxnRequest(), request)
    return _reply_lines(output, request or TxnRequest(), reply)


def _reply_lines(output: Output, request: TxnRequest, reply: Fields) -> Iterator[Line]:
    yield "SUCCESS" if reply.get("succeeded") else "FAILURE"
    operations = request.success if reply.get("succeeded") else request.failure
    for asked, response in zip_longest(operations, reply.get("responses", ())):
        yield ""
        ((kind, inner),) = response.items()
        if isinstance(asked, RangeRequest) and asked.count_only:
            yield str(inner.get("count", 0))
        elif kind == "response_range":
            yield from range_lines(output, inner)
        elif kind == "response_put":
            yield from put_lines(output, inner)
        else:
            yield from deletion_lines(output, inner)
