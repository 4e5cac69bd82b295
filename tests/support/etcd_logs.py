"""Write-ahead logs as an etcd writes them, for tests."""

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.wire.proto.codec import encode_varint
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.etcd_wal import read_raft_log
from sextant._systems.etcd.etcd_wal.records import CHECKSUM, ENTRY, METADATA, SNAPSHOT, STATE

MEMBER, CLUSTER = 2**63 + 5, 9
ADD, REMOVE, UPDATE, ADD_LEARNER = range(4)


def numbers(*values):
    """Encode a message of numbers as etcd does: with the zeros."""
    return b"".join(encode_varint(field << 3) + encode_varint(value) for field, value in enumerate(values, 1))


class LogWriter:
    """Writes the log of a member that is alone as etcd does. Entries have the index after the last one."""

    def __init__(self, directory):
        self.wal, self.snapshots = directory / "wal", directory / "snap"
        for made in (self.wal, self.snapshots):
            made.mkdir(parents=True)
        self.files, self.crc, self.index, self.metadata = [], 0, 0, numbers(MEMBER, CLUSTER)
        self.cut(0)
        self.record(SNAPSHOT, numbers(0, 0))
        self.change(ADD, MEMBER)
        self.commit()

    def cut(self, index=None):
        name = f"{len(self.files):016x}-{self.index + 1 if index is None else index:016x}.wal"
        self.files.append((self.wal / name, bytearray()))
        self.record(CHECKSUM)
        self.record(METADATA, self.metadata)

    def record(self, kind, data=b""):
        self.crc = checksum(data, self.crc)
        body = numbers(kind, self.crc) + (b"\x1a" + encode_varint(len(data)) + data if data else b"")
        padding = -len(body) % 8
        length = len(body) | (0x80 | padding) << 56 if padding else len(body)
        self.files[-1][1].extend(length.to_bytes(8, "little") + body + bytes(padding))

    def entry(self, data=b"", *, index=None, kind=0, term=2):
        self.index = index or self.index + 1
        self.record(
            ENTRY, numbers(kind, term, self.index) + (b"\x22" + encode_varint(len(data)) + data if data else b"")
        )

    def change(self, kind, member):
        self.entry(numbers(1, kind, member), kind=1)

    def put(self, value, **options):
        request = {"header": {"ID": 1}, "put": {"key": b"k", "value": value}}
        self.entry(SCHEMA["InternalRaftRequest"].encode(request), **options)

    def commit(self, index=None):
        self.record(STATE, numbers(2, MEMBER, index or self.index))

    def save(self, *, free=4096):
        for path, data in self.files:
            path.write_bytes(data + bytes(free if path == self.files[-1][0] else 0))

    def read(self, after=0):
        return read_raft_log(self.wal, self.snapshots, after)

    def values(self, after=0):
        return [request["put"].get("value", b"") for request in self.read(after).requests]

    def save_snapshot(self, index, voters, v2_store=b""):
        """Write who votes at ``index``, as etcd does now and then."""
        conf_state = b"".join(b"\x08" + encode_varint(voter) for voter in voters)
        state = b"\x0a" + encode_varint(len(conf_state)) + conf_state + b"\x10" + encode_varint(index) + b"\x18\x02"
        data = b"\x0a" + encode_varint(len(v2_store)) + v2_store + b"\x12" + encode_varint(len(state)) + state
        file = numbers(checksum(data)) + b"\x12" + encode_varint(len(data)) + data
        (self.snapshots / f"{2:016x}-{index:016x}.snap").write_bytes(file)
