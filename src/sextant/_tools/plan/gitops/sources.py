"""What a commit refers to, as local folders: other Git repositories, charts and OCI artifacts.

Each is fetched once. A chart's folder is a copy that is safe to give to helm, and its name is a digest of its files.
"""

from collections.abc import Mapping
from functools import cache
from pathlib import Path

from sextant._tools.plan.gitops import charts, files, repositories
from sextant._tools.plan.gitops.downloads import Downloads, location, url_key
from sextant._tools.plan.gitops.git import Git, Refs
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.sourceignore import SourceIgnore
from sextant._tools.plan.tools import Tools, UnavailableError


def same_url(first: str, second: str) -> bool:
    """Whether two addresses name one repository, be it over SSH or HTTPS."""
    return url_key(first) == url_key(second)


class Sources:
    """Fetches the repositories, charts and artifacts that a commit names into the folder ``work``.

    See ``Downloads`` for ``mirrors`` and ``offline``.
    """

    def __init__(self, work: Path, mirrors: Mapping[str, str | Path], *, offline: bool = False) -> None:
        self.tools = Tools(work)
        self.downloads = Downloads(mirrors, offline=offline)
        self.unvalidated: set[Path] = set()
        """The charts from which a values schema was removed."""
        self.trees: set[tuple[str, Path | None]] = set()
        """The Git repositories and artifacts that were asked for, by URL. None stands for one that is unavailable."""
        self.ignore_rules = cache(SourceIgnore)
        self._git = Git(self.tools, self.downloads)

    async def close(self) -> None:
        await self.tools.close()
        await self.downloads.close()

    async def git(self, url: str, revision: str = "", *, semver: str = "") -> Path:
        """Return a repository's tree at a branch, tag or commit, or at the highest tag in the range ``semver``."""
        key = ("git", url_key(url), revision, semver)
        try:
            tree = await self.tools.once(key, lambda: self._git.tree(url, revision or "HEAD", semver))
        except UnavailableError:
            self.trees.add((url, None))
            raise
        self.trees.add((url, tree))
        return tree

    async def export(self, repository: Path, revision: str) -> Path:
        """Return the tree of a revision of the user's own repository."""
        return await self._git.export(repository, revision)

    async def refs(self, repository: Path) -> Refs:
        return await self.tools.once(("refs", repository), lambda: self._git.refs(repository))

    async def checkout_files(self, repository: Path) -> list[str]:
        return await self._git.checkout_files(repository)

    async def remotes(self, repository: Path) -> list[str]:
        return await self._git.remotes(repository)

    async def file(self, url: str) -> bytes:
        return await self.tools.once(("file", url), lambda: self.downloads.file(url))

    async def artifact(self, url: str, reference: str) -> Path:
        """Return the tree of an OCI artifact, by its tag, its digest or a range of versions."""

        async def fetch() -> Path:
            mirror = self.downloads.mirror_of(url)
            if isinstance(mirror, Path):
                if not mirror.is_dir():
                    raise UnavailableError(f"{location(url)} is not in its --source folder")
                return mirror
            archive = await repositories.from_registry(self.downloads, mirror or url, reference)
            contents = files.unpack(archive, location(url), files.Allowance(location(url)))
            return files.store(self.tools.work / "artifacts", contents)

        tree = await self.tools.once(("artifact", url, reference), fetch)
        self.trees.add((url, tree))
        return tree

    async def chart(self, repository: str, name: str, version: str) -> Path:
        """Return a chart of an ``http(s)://`` or ``oci://`` repository. ``version`` may be a range."""

        async def fetch() -> Path:
            allowance = files.Allowance(f"the chart {name}")
            archive = await self._archive(repository, name, version)
            return self._store(charts.unpacked(archive, name, allowance), allowance)

        return await self.tools.once(("chart", repository, name, version), fetch)

    async def local_chart(self, tree: Path, path: Path, ignore: SourceIgnore | None = None) -> Path:
        """Return a chart of a tree, a folder or an archive, with the dependencies that it lacks."""

        async def build() -> Path:
            allowance = files.Allowance(f"the chart {files.shown(tree, path)}")
            return self._store(await self._with_dependencies(tree, path, ignore, allowance, 0), allowance)

        return await self.tools.once(("local chart", tree, path, ignore), build)

    def _store(self, contents: charts.Contents, allowance: files.Allowance) -> Path:
        has_lost_schema = charts.confine_schemas(contents, allowance)
        chart = files.store(self.tools.work / "charts", contents)
        if has_lost_schema:
            self.unvalidated.add(chart)
        return chart

    async def _with_dependencies(
        self, tree: Path, path: Path, ignore: SourceIgnore | None, allowance: files.Allowance, depth: int
    ) -> charts.Contents:
        if depth > charts.MAX_DEPTH:
            raise RenderError(f"the chart {files.shown(tree, path)} depends on itself, or is nested too deep")
        contents = _read_chart(tree, path, ignore, allowance)
        for number, dependency in enumerate(charts.missing_dependencies(contents, allowance)):
            if dependency.repository.startswith("file://"):
                folder = files.inside(tree, path, dependency.repository.removeprefix("file://"))
                archive = charts.packed(await self._with_dependencies(tree, folder, ignore, allowance, depth + 1))
            elif dependency.repository:
                archive = await self._archive(dependency.repository, dependency.name, dependency.version)
            else:
                raise RenderError(f"the dependency {dependency.name} has no repository and is not in charts/")
            allowance.take(len(archive))
            contents[f"charts/dependency-{number}.tgz"] = archive
        return contents

    async def _archive(self, repository: str, name: str, version: str) -> bytes:
        key = ("archive", repository, name, version)
        return await self.tools.once(key, lambda: self._download(repository.rstrip("/"), name, version))

    async def _download(self, repository: str, name: str, version: str) -> bytes:
        own = self.downloads.mirror_of(f"{repository}/{name}")
        if isinstance(own, Path):
            shared = self.downloads.mirror_of(repository)
            folder = shared if isinstance(shared, Path) and not any(own.glob("*.tgz")) else own
            return repositories.from_folder(folder, name, version)
        if repository.startswith("oci://"):
            return await repositories.from_registry(self.downloads, own or f"{repository}/{name}", version)
        if not own and repository.startswith(("@", "alias:")):
            raise UnavailableError(f"only the controller knows the repository {repository}; name a copy with --source")
        url = repositories.url_in_index(await self.file(f"{repository}/index.yaml"), repository, name, version)
        if url is None and own:
            raise UnavailableError(f"the chart {name} {version or '*'} is not in its --source mirror")
        if url is None:
            raise RenderError(f"{location(repository)} has no chart {name} in version {version or '*'}")
        if url.startswith("oci://"):
            image, _, tag = url.rpartition(":")
            parent, _, last = image.rpartition("/")
            return await self._download(parent, last, tag)
        return await self.file(url)


def _read_chart(tree: Path, path: Path, ignore: SourceIgnore | None, allowance: files.Allowance) -> charts.Contents:
    if path.is_file():
        return charts.unpacked(files.read(tree, path), files.shown(tree, path), allowance)
    contents = {}
    for file in files.walk(tree, path, follow_links=True):
        if ignore and ignore.excludes(file):
            continue
        data = files.read(tree, file)
        allowance.take(len(data))
        contents[files.shown(path, file).replace("\\", "/")] = data
    if "Chart.yaml" not in contents:
        raise RenderError(f"{files.shown(tree, path)} is not a chart: it has no Chart.yaml")
    return contents
