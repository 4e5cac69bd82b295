"""An upstream for the dependency proxy as static files: a GOPROXY with its checksum database, and a simple index."""

import base64
import contextlib
import hashlib
import io
import threading
import zipfile
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

DATABASE = "sum.example.com"
_FILLER = 300
"""Records before the first module, so that proofs need a complete tile and a second level."""


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def zipped(files: dict[str, str]) -> bytes:
    with zipfile.ZipFile(data := io.BytesIO(), "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return data.getvalue()


def _h1(files: dict[str, str]) -> str:
    lines = "".join(f"{hashlib.sha256(files[name].encode()).hexdigest()}  {name}\n" for name in sorted(files))
    return f"h1:{b64(hashlib.sha256(lines.encode()).digest())}"


def _root(hashes: list[bytes]) -> bytes:
    if len(hashes) == 1:
        return hashes[0]
    middle = 1 << (len(hashes) - 1).bit_length() - 1
    return hashlib.sha256(b"\1" + _root(hashes[:middle]) + _root(hashes[middle:])).digest()


class PackageIndex:
    def __init__(self, root: Path) -> None:
        self.root = root
        self._key = Ed25519PrivateKey.generate()
        self._records: dict[str, str] = {}
        public = b"\1" + self._key.public_key().public_bytes_raw()
        self._key_id = hashlib.sha256(f"{DATABASE}\n".encode() + public).digest()[:4]
        self.sumdb = f"{DATABASE}+{self._key_id.hex()}+{b64(public)}"

    def write(self, name: str, data: str | bytes, mode: str = "wb") -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.root / name).open(mode) as file:
            file.write(data.encode() if isinstance(data, str) else data)

    def add_module(self, module: str, version: str, source: str) -> None:
        escaped = "".join(f"!{letter.lower()}" if letter.isupper() else letter for letter in module)
        definition, place = f"module {module}\n\ngo 1.21\n", f"go/{escaped}/@v"
        files = {f"{module}@{version}/go.mod": definition, f"{module}@{version}/é.go": source}
        self.write(f"{place}/list", f"{version}\n", "ab")
        self.write(f"{place}/{version}.info", f'{{"Version": "{version}"}}')
        self.write(f"{place}/{version}.mod", definition)
        self.write(f"{place}/{version}.zip", zipped(files))
        sums = f"{module} {version} {_h1(files)}\n{module} {version}/go.mod {_h1({'go.mod': definition})}\n"
        self._records[f"{escaped}@{version}"] = sums
        self._sign()

    def _sign(self) -> None:
        records, place = [*map(str, range(_FILLER)), *self._records.values()], f"go/sumdb/{DATABASE}"
        leaves = [hashlib.sha256(b"\0" + record.encode()).digest() for record in records]
        tree = f"go.sum database tree\n{len(leaves)}\n{b64(_root(leaves))}\n"
        note = f"{tree}\n\N{EM DASH} {DATABASE} {b64(self._key_id + self._key.sign(tree.encode()))}\n"
        self.write(f"{place}/supported", "")
        self.write(f"{place}/tile/8/0/000", b"".join(leaves[:256]))
        self.write(f"{place}/tile/8/0/001.p/{len(leaves) - 256}", b"".join(leaves[256:]))
        self.write(f"{place}/tile/8/1/000.p/1", _root(leaves[:256]))
        for number, (name, record) in enumerate(self._records.items(), _FILLER):
            self.write(f"{place}/lookup/{name}", f"{number}\n{record}\n{note}")

    def add_wheel(self, name: str, version: str, source: str = "") -> None:
        info = f"{name}-{version}.dist-info"
        files = {f"{name}.py": source, f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"}
        files |= {
            f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
            f"{info}/RECORD": "",
        }
        self.add_distribution(f"{name}-{version}-py3-none-any.whl", zipped(files))

    def add_distribution(self, file: str, data: bytes) -> None:
        project = file.partition("-")[0].lower().replace("_", "-").replace(".", "-")
        self.write(f"files/{file}", data)
        link = f'<a href="../../files/{file}#sha256={hashlib.sha256(data).hexdigest()}">{file}</a>\n'
        self.write(f"simple/{project}/index.html", link, "ab")

    @contextlib.contextmanager
    def serving(self):
        """Serve the files, and yield the registry's settings for them."""

        class Handler(SimpleHTTPRequestHandler):
            def log_message(self, *_):
                pass

        with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=self.root)) as server:
            threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
            try:
                yield self.settings(server.server_port)
            finally:
                server.shutdown()

    def settings(self, port: int) -> dict[str, str]:
        url = f"http://127.0.0.1:{port}"
        return {"go_upstream": f"{url}/go", "go_sumdb": self.sumdb, "python_upstream": f"{url}/simple"}
