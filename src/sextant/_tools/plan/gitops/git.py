"""Commits of Git repositories, as plain folders.

Files are taken from the object store and never checked out, so no filter, hook or attribute of a commit has an effect.
"""

import io
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from sextant._shared.wire.egress import parse_address
from sextant._shared.wire.http.proxies import environment_proxy
from sextant._tools.plan.gitops import files, versions
from sextant._tools.plan.gitops.downloads import Downloads, cause_of, location, unreachable
from sextant._tools.plan.gitops.model import RenderError, digest
from sextant._tools.plan.gitops.spelling import make_link
from sextant._tools.plan.tools import Tools, UnavailableError

_MAX_TREE_BYTES = 1 << 30
_BATCH_BYTES = 16 << 20
_LINK_MODE = "120000"
_REVISION = re.compile(r"\w[\w./+@#=-]{0,250}")


@dataclass(frozen=True, slots=True)
class _Blob:
    """A file or a link of a commit."""

    name: str
    id: str
    size: int
    is_link: bool


@dataclass(frozen=True, slots=True)
class Refs:
    """The names that a local repository knows. Its branches include those of its remotes."""

    branches: frozenset[str] = frozenset()
    tags: frozenset[str] = frozenset()


class Git:
    """Exports commits into the scratch folder, each once. A tree's folder is named by its commit."""

    def __init__(self, tools: Tools, downloads: Downloads) -> None:
        self._tools = tools
        self._downloads = downloads

    async def tree(self, url: str, revision: str, semver: str) -> Path:
        """Return a repository's files at a branch, tag or commit, or at the highest tag in the range ``semver``.

        If both are the same, such as ``1.x``, it is a branch unless a tag is in that range, as in Argo CD.
        """
        if revision != semver and not _REVISION.fullmatch(revision):
            raise RenderError(f"{revision!r:.100} is not the name of a branch, tag or commit")
        mirror = self._downloads.mirror_of(url)
        if not isinstance(mirror, Path):
            return await self._fetch(mirror or _web_url(url), revision, semver)
        if not mirror.is_dir():
            raise UnavailableError(f"{location(url)} is not in its --source folder")
        if not (mirror / ".git").exists() and not (mirror / "HEAD").is_file():
            return mirror
        if not (mirror / ".git").exists() and any((parent / ".git").exists() for parent in mirror.parents):
            raise UnavailableError(f"{location(url)} is a bare repository inside a checkout, which a commit can write")
        if semver:
            revision = _highest_tag(await self._git(mirror, ["for-each-ref", "refs/tags"]), semver, url, revision)
        return await self.export(mirror, revision)

    async def export(self, repository: Path, revision: str) -> Path:
        """Return the files of a revision of the local repository that has this top folder."""
        commit = await self.commit_of(repository, revision)
        if not commit:
            raise UnavailableError(f"the repository {repository.name} has no revision {revision}")
        return await self._tools.once(("commit", commit), lambda: self._export(repository, commit))

    async def commit_of(self, repository: Path, revision: str) -> str:
        """Return the ID of a revision's commit, or "" if the local repository lacks it."""
        names = f"{revision}^{{commit}}\norigin/{revision.removeprefix('refs/heads/')}^{{commit}}\n"
        answer = await self._git(repository, ["cat-file", "--batch-check"], os.fsencode(names))
        found = re.search(rb"^([0-9a-f]+) commit ", answer, re.MULTILINE)
        return found[1].decode() if found else ""

    async def refs(self, repository: Path) -> Refs:
        listing = os.fsdecode(await self._git(repository, ["for-each-ref"]))
        branches = re.findall(r"\trefs/(?:heads|remotes/[^/\n]+)/(.+)", listing)
        return Refs(frozenset(branches), frozenset(re.findall(r"\trefs/tags/(.+)", listing)))

    async def checkout_files(self, repository: Path) -> list[str]:
        """Return the paths of a working tree's files, without the untracked ones that Git ignores."""
        options = ["-c", "core.fsmonitor=false", f"--work-tree={repository}"]
        listed = await self._git(repository, [*options, "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        return [os.fsdecode(name) for name in listed.split(b"\0") if name]

    async def remotes(self, repository: Path) -> list[str]:
        listing = os.fsdecode(await self._git(repository, ["remote", "--verbose"]))
        return re.findall(r"\t(.*) \(fetch\)", listing)

    async def _fetch(self, url: str, revision: str, semver: str) -> Path:
        options = await self._network_options(url)
        repository = self._tools.work / "repositories" / digest(url, revision, semver)[:32]
        return await self._tools.once(repository, lambda: self._fetch_into(repository, options, url, revision, semver))

    async def _fetch_into(self, repository: Path, options: list[str], url: str, revision: str, semver: str) -> Path:
        async def ask(*arguments: str) -> bytes:
            try:
                return await self._git(repository, [*options, *arguments], protocols="http:https")
            except UnavailableError as error:
                raise unreachable(url, str(error)) from error

        repository.parent.mkdir(exist_ok=True)
        await self._git(repository, ["init", "--bare", "--template="])
        if semver:
            revision = _highest_tag(await ask("ls-remote", "--tags", "--refs", "--", url), semver, url, revision)
        await ask("fetch", "--quiet", "--depth=1", "--keep", "--no-tags", "--no-auto-gc", "--", url, revision)
        return await self.export(repository, "FETCH_HEAD")

    async def _network_options(self, url: str) -> list[str]:
        """Check a URL, and return the options that keep git to the addresses that were checked."""
        self._downloads.check(url)
        parts = urlsplit(url)
        host = parts.hostname or ""
        port = parts.port or (443 if parts.scheme == "https" else 80)
        proxy = environment_proxy(url)
        options = ["-c", "http.followRedirects=false"]
        try:
            if proxy:
                await self._downloads.egress.check_proxied(host, port)
                return options
            addresses = await self._downloads.egress.resolve(host, port)
        except (OSError, ValueError) as error:
            raise unreachable(url, cause_of(error)) from error
        if parse_address(host) is None:
            listed = ",".join(f"[{address}]" if ":" in address else address for address in addresses)
            options += ["-c", f"http.curloptResolve={host}:{port}:{listed}"]
        return [*options, "-c", "http.proxy="]

    async def _export(self, repository: Path, commit: str) -> Path:
        blobs = list(_blobs(await self._git(repository, ["ls-tree", "-r", "-l", "-z", "--full-tree", commit])))
        if len(blobs) > files.MAX_FILES or sum(blob.size for blob in blobs) > _MAX_TREE_BYTES:
            raise UnavailableError(f"commit {commit:.8} has more than 1 GiB or {files.MAX_FILES} files")
        tree = self._tools.work / "commits" / commit
        links: dict[str, bytes] = {}
        for batch in _batches(blobs):
            contents = await self._contents(repository, batch)
            files.write(tree, contents)
            links |= {blob.name: contents[blob.name] for blob in batch if blob.is_link}
        # Each link has been a file until now, so nothing was written through one.
        for name, target in links.items():
            try:
                (tree / name).unlink()
                make_link(tree / name, os.fsdecode(target))
            except (OSError, ValueError) as error:
                raise UnavailableError(f"cannot make the link {name} of commit {commit:.8}") from error
        return tree

    async def _contents(self, repository: Path, blobs: Sequence[_Blob]) -> dict[str, bytes]:
        wanted = "".join(f"{blob.id}\n" for blob in blobs)
        stream = io.BytesIO(await self._git(repository, ["cat-file", "--batch"], wanted.encode()))
        contents = {}
        for blob in blobs:
            stream.readline()  # the header
            contents[blob.name] = stream.read(blob.size)
            stream.readline()
        return contents

    async def _git(self, repository: Path, arguments: list[str], stdin: bytes = b"", protocols: str = "none") -> bytes:
        store = repository / ".git" if (repository / ".git").exists() else repository
        env = {"GIT_DIR": str(store.absolute()), "GIT_ALLOW_PROTOCOL": protocols}
        ended = await self._tools.run("git", arguments, stdin=stdin, env=env)
        if ended.code:
            last_line = ended.err.decode(errors="replace").strip().rpartition("\n")[2]
            raise UnavailableError(f"git: {last_line.removeprefix('fatal: '):.300}")
        return ended.out


def _web_url(url: str) -> str:
    """Return where a repository is read anonymously. A public one with an SSH address has it over HTTPS too."""
    scheme = "http" if url.startswith("http://") else "https"
    place = location(url)
    if place.startswith("gitlab.") and not place.endswith(".git"):
        place += ".git"  # GitLab would redirect
    return f"{scheme}://{place}"


def _highest_tag(listing: bytes, wanted: str, url: str, revision: str) -> str:
    tag = versions.highest(re.findall(r"\trefs/tags/(\S+)", os.fsdecode(listing)), wanted)
    if tag is None and revision == wanted and _REVISION.fullmatch(revision):
        return revision
    if tag is None:
        raise UnavailableError(f"{location(url)} has no tag in the range {wanted}")
    return f"refs/tags/{tag}"


def _blobs(listing: bytes) -> Iterator[_Blob]:
    for line in os.fsdecode(listing).split("\0")[:-1]:
        fields, _, name = line.partition("\t")
        mode, kind, identifier, size = fields.split()
        if kind != "blob":
            continue
        if not size.isdigit():
            raise UnavailableError(f"the clone lacks the content of {name}")
        yield _Blob(files.relative_name(name), identifier, int(size), mode == _LINK_MODE)


def _batches(blobs: Sequence[_Blob]) -> Iterator[list[_Blob]]:
    batch: list[_Blob] = []
    size = 0
    for blob in blobs:
        if batch and size + blob.size > _BATCH_BYTES:
            yield batch
            batch = []
            size = 0
        batch.append(blob)
        size += blob.size
    yield batch
