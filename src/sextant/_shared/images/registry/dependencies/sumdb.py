"""A client of Go's checksum database: a record counts only with a proof that a tree with the right signature has it."""

import base64
import binascii
import hashlib
import re
from pathlib import Path

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.images.registry.dependencies.cache import DependencyCache
from sextant._shared.images.registry.dependencies.errors import ChecksumError, MissingError
from sextant._shared.images.registry.dependencies.upstream import Upstream

_KNOWN_KEYS = {"sum.golang.org": "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"}
_KEY = re.compile(r"([^\s+]+)\+([0-9a-f]{8})\+(A[Q-Za-f][A-Za-z0-9+/]{42})")  # the algorithm 1, and 32 bytes
_LOOKUP = re.compile(
    rb"(?P<index>[0-9]{1,18})\n(?P<record>(?:[^\n]++\n)++)\n"
    rb"(?P<tree>go\.sum database tree\n(?P<size>[0-9]{1,18})\n(?P<root>[A-Za-z0-9+/]{43}=)\n(?:[^\n]++\n)*+)\n"
    rb"(?P<signatures>.*)",
    re.DOTALL,
)
_HEIGHT, _WIDTH, _HASH_BYTES = 8, 256, 32


class ChecksumDatabase:
    """The database that ``setting`` names in the form of ``GOSUMDB``: ``KEY [URL]``, or a well-known name.

    Without a URL it is reached through ``proxy`` if that offers it, as ``go`` does.
    """

    def __init__(self, setting: str, proxy: Upstream, cache: DependencyCache, clock: Clock) -> None:
        key, _, url = setting.strip().partition(" ")
        if (found := _KEY.fullmatch(_KNOWN_KEYS.get(key, key))) is None:
            raise ConfigError(f"--go-sumdb: {setting!r} is neither off, sum.golang.org nor NAME+HASH+KEY [URL]")
        self._verifier, self.name, self._key_id = found[0], found[1], bytes.fromhex(found[2])
        self._key = Ed25519PublicKey.from_public_bytes(base64.b64decode(found[3])[1:])
        self._direct, self._proxy, self._cache = Upstream(url.strip() or f"https://{self.name}", clock), proxy, cache
        self._route = (self._direct, self._direct.url) if url else None

    async def close(self) -> None:
        await self._direct.close()

    async def checksums(self, escaped: str) -> set[str]:
        """Return the ``go.sum`` lines of ``MODULE@VERSION``, which is escaped as in a URL."""
        return set((await self.lookup(escaped)).decode(errors="replace").partition("\n\n")[0].split("\n")[1:])

    async def lookup(self, escaped: str) -> bytes:
        """Return the database's verified answer for ``MODULE@VERSION``."""

        async def fill(file: Path) -> None:
            answer = await self._read(f"lookup/{escaped}")
            await self._verify(answer)
            wanted = re.sub("!([a-z])", lambda letter: letter[1].upper(), escaped).replace("@", " ")
            if not answer.partition(b"\n")[2].startswith((f"{wanted} ".encode(), f"{wanted}/go.mod ".encode())):
                raise ChecksumError(f"{self.name} has answered with another record than that of {wanted}")
            file.write_bytes(answer)  # noqa: ASYNC240 - a few hundred bytes

        return (await self._cache.immutable(f"sumdb/{self._verifier}/lookup/{escaped}", fill)).read_bytes()

    async def document(self, path: str) -> bytes:
        """Return a tile or the latest tree, unverified."""
        return await self._cache.listing(f"sumdb/{self.name}/{path}", lambda: self._read(path))

    async def _read(self, path: str) -> bytes:
        if self._route is None:
            base = f"{self._proxy.url}sumdb/{self.name}/"
            try:
                await self._proxy.read(f"{base}supported")
                self._route = self._proxy, base
            except MissingError:
                self._route = self._direct, self._direct.url
        return (await self._route[0].read(self._route[1] + path))[0]

    async def _verify(self, answer: bytes) -> None:
        found = _LOOKUP.fullmatch(answer)
        if found is None or not any(self._signs(line, found["tree"]) for line in found["signatures"].split(b"\n")):
            raise ChecksumError(f"the answer of {self.name} is not signed by its key")
        index, size, leaf = int(found["index"]), int(found["size"]), hashlib.sha256(b"\0" + found["record"]).digest()

        async def subtree(start: int, end: int) -> bytes:
            count, has_record = end - start, start <= index < end
            if count == 1 and has_record:
                return leaf
            if count.bit_count() == 1 and not has_record:
                return await self._stored_hash(start, count, size)
            middle = start + (1 << (count - 1).bit_length() - 1)
            return _node(await subtree(start, middle), await subtree(middle, end))

        if index >= size or await subtree(0, size) != base64.b64decode(found["root"]):
            raise ChecksumError(f"the signed tree of {self.name} does not contain the record that it has sent")

    def _signs(self, line: bytes, text: bytes) -> bool:
        signer, _, encoded = line.rpartition(b" ")
        try:
            signature = base64.b64decode(encoded)
            self._key.verify(signature[4:], text)
        except binascii.Error, InvalidSignature:
            return False
        return (signer, signature[:4]) == (f"\N{EM DASH} {self.name}".encode(), self._key_id)

    async def _stored_hash(self, start: int, count: int, size: int) -> bytes:
        """Return the hash of the complete subtree of ``count`` records from ``start``, in a tree of ``size``."""
        level, height = divmod(count.bit_length() - 1, _HEIGHT)
        number, offset = divmod(start >> level * _HEIGHT, _WIDTH)
        width = min((size >> level * _HEIGHT) - number * _WIDTH, _WIDTH)
        path = f"tile/{_HEIGHT}/{level}/{_tile_number(number)}"
        try:
            tile = await self.document(path if width == _WIDTH else f"{path}.p/{width}")
        except MissingError:  # a partial tile may be dropped once it is complete
            tile = await self.document(path)
        hashes = [tile[at * _HASH_BYTES : (at + 1) * _HASH_BYTES] for at in range(offset, offset + (1 << height))]
        if len(hashes[-1]) != _HASH_BYTES:
            raise ChecksumError(f"{path} of {self.name} is too short")
        while len(hashes) > 1:
            hashes = [*map(_node, hashes[::2], hashes[1::2], strict=False)]
        return hashes[0]


def _node(left: bytes, right: bytes) -> bytes:
    return hashlib.sha256(b"\1" + left + right).digest()


def _tile_number(number: int) -> str:
    *leading, last = (group.zfill(3) for group in f"{number:,}".split(","))
    return "".join(f"x{group}/" for group in leading) + last
