"""Each call of etcd's API on a store with a long history, at the newest revision and at old ones."""

import asyncio
import contextlib
import hashlib
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from bench._machine import CLOCK, scratch
from bench.matrix._control_plane.servers import COMMANDS, Step, compare_steps, each, require_peers
from bench.matrix._runner import Group, Measure, Outcome, sized
from bench.matrix._shapes import Shape
from bench.prometheus._servers import Processes
from sextant._shared.wire.grpc import GrpcChannel, GrpcError
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.engine import prefix_end
from sextant._systems.etcd.etcd_proto.messages import ENUMS, messages_of
from sextant._tools.testkit.ports import free_port

WITHOUT_ROW = dict.fromkeys(
    ("MemberAdd", "MemberPromote", "MemberRemove", "MemberUpdate", "MoveLeader", "Downgrade"),
    "it changes a cluster of members, and the store is a single one",
)
_SERVICES = {
    "etcdserverpb.KV": "Range RangeStream Put DeleteRange Txn Compact",
    "etcdserverpb.Watch": "Watch",
    "etcdserverpb.Lease": "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases",
    "etcdserverpb.Cluster": "MemberList",
    "etcdserverpb.Maintenance": "Alarm Status Defragment Hash HashKV Snapshot",
    "v3electionpb.Election": "Campaign Proclaim Leader Observe Resign",
    "v3lockpb.Lock": "Lock Unlock",
}
_SERVICE_OF = {method: service for service, methods in _SERVICES.items() for method in methods.split()}
_KEYS, _VERSIONS, _PUTS_AT_ONCE = sized(10_000), 16, 50
_BYTES_FOR_A_CHARACTER = 12
"""A stored value is so many times as long as the values of its shape: 144 to 720 bytes."""
_OWNER = 1 << 42
"""The lease that holds the keys, if they have owners."""
_ALL = {"key": b"/keys/", "range_end": prefix_end(b"/keys/")}
_OLD = {"old": 1 + _KEYS // _PUTS_AT_ONCE * (_VERSIONS - 2), "oldest": 1 + _KEYS // _PUTS_AT_ONCE}
"""Revisions that lie two and fifteen changes of each key back."""


@dataclass(slots=True)
class Store:
    channel: GrpcChannel
    processes: Processes
    token: str = ""
    shape: Shape = Shape()  # noqa: RUF009 - immutable
    puts: int = 0
    cleanup: contextlib.AsyncExitStack = field(default_factory=contextlib.AsyncExitStack)

    def put(self, key: bytes, size: int = 0) -> Fields:
        """Return a request that puts a value of the store's shape. Distinct values never recur."""
        self.puts += 1
        size = size or self.shape.value_length * _BYTES_FOR_A_CHARACTER
        value = hashlib.shake_128(b"%d" % self.puts).digest(size) if self.shape.is_distinct else b"v" * size
        return {"key": key, "value": value, "lease": _OWNER if self.shape.has_owners else 0}

    async def call(self, method: str, /, **request: Any) -> Fields:
        path = _path(method)
        asked, answered = messages_of(path)
        metadata = [("token", self.token)] if self.token else []
        return answered.decode(await self.channel.unary(path, asked.encode(request), metadata=metadata))

    @contextlib.asynccontextmanager
    async def stream(self, method: str, /, *requests: Fields) -> AsyncIterator[Callable[..., Awaitable[Fields]]]:
        """Yield a function that sends the request that it is given, if any, and returns the next response."""
        asked, answered = messages_of(_path(method))

        async def exchange(**request: Any) -> Fields:
            if request:
                await call.send(asked.encode(request))
            return answered.decode(await anext(call))

        async with self.channel.stream(_path(method)) as call:
            for request in requests:
                await call.send(asked.encode(request), end=method in ("Snapshot", "Observe", "RangeStream"))
            yield exchange


StoreRow = Callable[[Store], Awaitable[Step]]


def _path(method: str) -> str:
    return f"/{_SERVICE_OF.get(method, 'etcdserverpb.Auth')}/{method}"


def _key(number: int) -> bytes:
    return b"/keys/%08d" % (number % _KEYS)


def _puts(store: Store, first: int, count: int = _PUTS_AT_ONCE) -> list[Fields]:
    return [{"request_put": store.put(_key(first + n))} for n in range(count)]


async def _change_all(store: Store, times: int = 1) -> None:
    for first in range(0, _KEYS * times, _PUTS_AT_ONCE):
        await store.call("Txn", success=_puts(store, first))


def _calls(
    method: str, request: Callable[[int], Fields] = lambda _: {}, shown: Callable[[Any], Any] = lambda it: it
) -> StoreRow:
    async def row(store: Store) -> Step:
        async def step(number: int) -> Any:
            return [shown(await store.call(method, **request(number)))]

        return step

    return row


def _steps(step: Callable[[Store, int], Awaitable[Any]]) -> StoreRow:
    async def row(store: Store) -> Step:
        return partial(step, store)

    return row


async def _pages(revision: int, store: Store, _number: int) -> Any:
    start, count = _ALL["key"], 0
    while kvs := (await store.call("Range", **_ALL | {"key": start}, limit=500, revision=revision)).get("kvs"):
        start, count = kvs[-1]["key"] + b"\0", count + len(kvs)
    return count


async def _put(store: Store, number: int) -> Any:
    return [await store.call("Put", **store.put(_key(number)), prev_kv=True)]


async def _put_large(store: Store, _number: int) -> Any:
    return [await store.call("Put", **store.put(b"/large", store.shape.count(500_000)))]


async def _put_many(store: Store, number: int) -> Any:
    count = store.shape.count(_PUTS_AT_ONCE)
    return [await store.call("Txn", success=_puts(store, number * count, count))]


async def _compare_and_swap(store: Store, number: int) -> Any:
    revision = (await store.call("Range", key=_key(number)))["kvs"][0]["mod_revision"]
    compare = [{"target": ENUMS["CompareTarget"]["MOD"], "key": _key(number), "mod_revision": revision}]
    return await store.call("Txn", compare=compare, success=_puts(store, number, 1))


async def _delete(count: int, store: Store, _number: int) -> Any:
    keys = [b"/gone/%d" % n for n in range(store.shape.count(count) if count > 1 else 1)]
    await store.call("Txn", success=[{"request_put": store.put(key)} for key in keys])
    return await store.call("DeleteRange", key=b"/gone/", range_end=b"/gone0", prev_kv=True)


async def _catch_up(revision: int, store: Store, _number: int) -> Any:
    """A watch of a hundred keys starts at an old revision, and reads the next change of each."""
    keys = {"key": _key(0), "range_end": _key(min(100, _KEYS - 1)), "start_revision": revision + 1}
    async with store.stream("Watch", {"create_request": keys}) as receive:
        while not (events := (await receive()).get("events")):
            continue
    return events[:1]


async def _watched(is_alike: bool, store: Store) -> Step:
    count = store.shape.count(sized(1000)) // (10 if is_alike else 1)
    requests = [{"create_request": {"key": _key(0 if is_alike else number)}} for number in range(count)]
    receive = await store.cleanup.enter_async_context(store.stream("Watch", *requests))
    for _ in requests:
        await receive()

    async def step(_number: int) -> Any:
        await store.call("Put", **store.put(_key(0)))
        return [(await receive())["events"] for _ in range(count if is_alike else 1)]

    return step


async def _lease_life(store: Store, number: int) -> Any:
    granted = await store.call("LeaseGrant", TTL=60, ID=1 + number)
    await store.call("Txn", success=[{"request_put": {"key": b"/held/%d" % n, "lease": 1 + number}} for n in range(10)])
    return granted, await store.call("LeaseRevoke", ID=1 + number)


async def _with_leases(method: str, store: Store) -> Step:
    ids = range(1, 1 + store.shape.count(sized(1000)))
    await each(lambda one: store.call("LeaseGrant", TTL=3600, ID=one), ids)
    store.cleanup.push_async_callback(each, lambda one: store.call("LeaseRevoke", ID=one), ids)
    renew = await store.cleanup.enter_async_context(store.stream("LeaseKeepAlive"))

    async def step(number: int) -> Any:
        if method == "LeaseLeases":
            return len((await store.call(method))["leases"])
        if method == "LeaseKeepAlive":
            return await renew(ID=ids[number % len(ids)])
        return (await store.call(method, ID=ids[number % len(ids)], keys=True))["grantedTTL"]

    return step


async def _lock(store: Store) -> Step:
    lease = (await store.call("LeaseGrant", TTL=3600, ID=1 << 40))["ID"]

    async def step(_number: int) -> Any:
        held = await store.call("Lock", name=b"/lock", lease=lease)
        return held, await store.call("Unlock", key=held["key"])

    return step


async def _election(store: Store) -> Step:
    lease = (await store.call("LeaseGrant", TTL=3600, ID=1 << 41))["ID"]

    async def step(_number: int) -> Any:
        leader = (await store.call("Campaign", name=b"/election", lease=lease, value=b"a"))["leader"]
        await store.call("Proclaim", leader=leader, value=b"b")
        async with store.stream("Observe", {"name": b"/election"}) as receive:
            observed = await receive()
        return observed, await store.call("Leader", name=b"/election"), await store.call("Resign", leader=leader)

    return step


async def _range_stream(store: Store, _number: int) -> Any:
    count = 0
    async with store.stream("RangeStream", _ALL) as receive:
        while count < _KEYS:
            count += len((await receive())["range_response"]["kvs"])
    return count


async def _snapshot(store: Store, _number: int) -> Any:
    async with store.stream("Snapshot", {}) as receive:
        while (await receive()).get("remaining_bytes"):
            continue
    return True


async def _compact(store: Store, _number: int) -> Any:
    await _change_all(store)
    revision = (await store.call("Range", key=b"/"))["header"]["revision"]
    return [await store.call("Compact", revision=revision, physical=True)]


async def _administration(store: Store, _number: int) -> Any:
    permission = {"permType": ENUMS["Type"]["READ"], **_ALL}
    calls: list[tuple[str, Fields]] = [
        ("RoleAdd", {"name": "reader"}),
        ("RoleGrantPermission", {"name": "reader", "perm": permission}),
        ("UserAdd", {"name": "bob", "options": {"no_password": True}}),
        ("UserGrantRole", {"user": "bob", "role": "reader"}),
        *(("RoleGet", {"role": "reader"}), ("RoleList", {}), ("UserGet", {"name": "bob"}), ("UserList", {})),
        ("UserRevokeRole", {"name": "bob", "role": "reader"}),
        ("RoleRevokePermission", {"role": "reader", **_ALL}),
        *(("UserDelete", {"name": "bob"}), ("RoleDelete", {"role": "reader"})),
    ]
    return [await store.call(method, **request) for method, request in calls]


async def _signed_in(inner: StoreRow, store: Store) -> Step:
    """Run another row as a user who is not root, and whose role has a hundred ranges."""
    for name in ("root", "ann"):
        await store.call("RoleAdd", name=name)
        await store.call("UserAdd", name=name, password=name)
        await store.call("UserGrantRole", user=name, role=name)
        store.cleanup.push_async_callback(partial(store.call, "RoleDelete", role=name))
        store.cleanup.push_async_callback(partial(store.call, "UserDelete", name=name))
    for prefix in (b"/keys/", *(b"/other/%d/" % number for number in range(99))):
        keys = {"key": prefix, "range_end": prefix_end(prefix)}
        await store.call("RoleGrantPermission", name="ann", perm={"permType": ENUMS["Type"]["READWRITE"], **keys})
    await store.call("AuthEnable")
    store.cleanup.push_async_callback(_disable_authentication, store)
    store.token = (await store.call("Authenticate", name="ann", password="ann"))["token"]
    return await inner(store)


async def _disable_authentication(store: Store) -> None:
    store.token = (await store.call("Authenticate", name="root", password="root"))["token"]
    await store.call("AuthDisable")
    store.token = ""


async def _change_password(store: Store, _number: int) -> Any:
    await store.call("UserAdd", name="eve", password="a")
    changed = await store.call("UserChangePassword", name="eve", password="b")
    return changed, await store.call("UserDelete", name="eve")


def _rows() -> dict[str, StoreRow]:
    """Those that change all keys or drop the history come last."""
    rows: dict[str, StoreRow] = {}
    for age, revision in {"newest": 0, **_OLD}.items():
        at = {"revision": revision}
        rows |= {
            f"Range/key/{age}": _calls("Range", lambda number, at=at: {"key": _key(number * 37), **at}),  # type: ignore[misc]
            f"Range/count/{age}": _calls("Range", lambda _, at=at: {**_ALL, "count_only": True, **at}),  # type: ignore[misc]
            f"Range/pages/{age}": _steps(partial(_pages, revision)),
        }
    sorted_page = {
        **_ALL,
        "limit": 10,
        "sort_order": ENUMS["SortOrder"]["DESCEND"],
        "sort_target": ENUMS["SortTarget"]["MOD"],
    }
    return rows | {
        "Range/keys-only": _calls("Range", lambda _: {**_ALL, "keys_only": True}, lambda reply: reply["count"]),
        "RangeStream": _steps(_range_stream),
        "Range/sorted": _calls("Range", lambda _: sorted_page, lambda reply: reply["kvs"][0]["mod_revision"]),
        **{f"Watch/catch-up/{age}": _steps(partial(_catch_up, revision)) for age, revision in _OLD.items()},
        "HashKV": _calls("HashKV", shown=lambda reply: reply["hash"]),
        "HashKV/old": _calls("HashKV", lambda _: {"revision": _OLD["old"]}, lambda reply: reply["hash"]),
        "Hash": _calls("Hash", shown=lambda reply: reply["hash"] > 0),
        "Snapshot": _steps(_snapshot),
        "Defragment": _calls("Defragment"),
        "Status": _calls("Status", shown=lambda reply: reply.get("errors")),
        "Alarm": _calls("Alarm"),
        "MemberList": _calls("MemberList", shown=lambda reply: len(reply["members"])),
        "AuthStatus": _calls("AuthStatus", shown=lambda reply: reply.get("enabled")),
        "Put": _steps(_put),
        "Put/large": _steps(_put_large),
        "Txn/compare-and-swap": _steps(_compare_and_swap),
        "Txn/many-puts": _steps(_put_many),
        "DeleteRange/key": _steps(partial(_delete, 1)),
        "DeleteRange/many": _steps(partial(_delete, 60)),
        "Watch/many-keys": partial(_watched, False),
        "Watch/alike": partial(_watched, True),
        "LeaseGrant+LeaseRevoke": _steps(_lease_life),
        **{method: partial(_with_leases, method) for method in ("LeaseKeepAlive", "LeaseTimeToLive", "LeaseLeases")},
        "Lock+Unlock": _lock,
        "Campaign": _election,
        "RoleAdd": _steps(_administration),
        "UserChangePassword": _steps(_change_password),
        "Authenticate": partial(_signed_in, _calls("Authenticate", lambda _: {"name": "ann", "password": "ann"}, len)),
        "Range/signed-in": partial(_signed_in, _calls("Range", lambda number: {"key": _key(number)})),
        "Compact": _steps(_compact),
    }


COVERED_BY = {
    **dict.fromkeys(("Proclaim", "Leader", "Observe", "Resign"), "etcd/Campaign"),
    **dict.fromkeys(("AuthEnable", "AuthDisable"), "etcd/Authenticate"),
    **dict.fromkeys(
        ("RoleGrantPermission", "RoleRevokePermission", "RoleGet", "RoleList", "RoleDelete"), "etcd/RoleAdd"
    ),
    **dict.fromkeys(
        ("UserAdd", "UserGet", "UserList", "UserDelete", "UserGrantRole", "UserRevokeRole"), "etcd/RoleAdd"
    ),
}


def _without_headers(value: Any) -> Any:
    """A header has the member's ID. Revisions are compared in the keys."""
    if isinstance(value, dict):
        return {name: _without_headers(one) for name, one in value.items() if name != "header"}
    return [_without_headers(one) for one in value] if isinstance(value, list | tuple) else value


@contextlib.asynccontextmanager
async def _store(command: Sequence[str], directory: Path) -> AsyncIterator[Store]:
    address, peers = (f"127.0.0.1:{free_port()}" for _ in range(2))
    urls = [f"--{name}-client-urls=http://{address}" for name in ("listen", "advertise")]
    line = [
        *command,
        f"--data-dir={directory}",
        *urls,
        f"--listen-peer-urls=http://{peers}",
        "--quota-backend-bytes=8000000000",
    ]
    process = await asyncio.create_subprocess_exec(*line, stderr=subprocess.DEVNULL)
    store = Store(GrpcChannel(address, message_bytes=2**31 - 1), Processes([process.pid]))
    try:
        async with asyncio.timeout(60):
            while not await _answers(store):
                await CLOCK.sleep(0.1)
        yield store
    finally:
        await store.channel.close()
        process.kill()
        await process.wait()


async def _answers(store: Store) -> bool:
    try:
        return bool(await store.call("Range", key=b"/"))
    except GrpcError:
        return False


async def _write_history(store: Store, shape: Shape) -> None:
    store.shape = shape
    await store.call("LeaseGrant", TTL=86400, ID=_OWNER)
    await _change_all(store, _VERSIONS)


async def _measure(stores: Sequence[Store], row: StoreRow, shape: Shape) -> Outcome:
    for store in stores:
        if not store.puts:
            await _write_history(store, shape)
    async with contextlib.AsyncExitStack() as stack:
        for store in stores:
            store.cleanup = await stack.enter_async_context(contextlib.AsyncExitStack())
        steps = [await row(store) for store in stores]
        return await compare_steps([store.processes for store in stores], steps, 0.15, _without_headers)


@contextlib.asynccontextmanager
async def _start(_rows: Sequence[StoreRow]) -> AsyncIterator[Measure]:
    require_peers()
    with scratch() as root:
        async with _store(COMMANDS[0].etcd, root / "ours") as ours, _store(COMMANDS[1].etcd, root / "etcd") as theirs:
            yield partial(_measure, (ours, theirs))


def groups() -> list[Group]:
    return [Group(_start, {f"etcd/{name}": row for name, row in _rows().items()}, shared_data="history")]
