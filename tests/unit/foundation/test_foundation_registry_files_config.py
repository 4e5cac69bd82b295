import os
import stat
import subprocess
import sys
import textwrap

import msgspec
import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation import config
from sextant._shared.foundation.files.atomic import LockFile, LockHeldError, write_atomic
from sextant._shared.foundation.registry import Factory, Registry, RegistryError


def factory(kind="animal", type_="cat"):
    return Factory(kind, type_, default_config=dict, create=lambda config, deps: (config, deps))


SAMPLE = factory("animal", "dog")


def test_factories_are_found_and_created():
    registry = Registry()
    registry.add(factory())
    assert registry.get("animal", "cat").create({"a": 1}, {"x": 2}) == ({"a": 1}, {"x": 2})
    assert registry.types("animal") == ["cat"]
    assert registry.kinds() == ["animal"]


def test_duplicates_and_unknowns_are_errors_that_help():
    registry = Registry()
    registry.add(factory())
    with pytest.raises(RegistryError, match="animal 'cat' is registered twice"):
        registry.add(factory())
    with pytest.raises(RegistryError, match=r"unknown animal: 'cow' \(valid values: \['cat'\]\)"):
        registry.get("animal", "cow")
    with pytest.raises(RegistryError, match=r"unknown kind: 'plant' \(valid values: \['animal'\]\)"):
        registry.get("plant", "rose")


def test_factories_named_by_text_are_loaded_when_asked_for(tmp_path, monkeypatch):
    (tmp_path / "zoo.py").write_text(
        "from sextant.plugins import Factory\nDOG = Factory('animal', 'dog', dict, lambda c, d: c)\nBAD = 1\n"
    )
    monkeypatch.syspath_prepend(str(tmp_path))
    registry = Registry({("animal", "dog"): "zoo:DOG", ("animal", "bad"): "zoo:BAD", ("animal", "wolf"): "zoo:DOG"})
    assert "zoo" not in sys.modules
    assert registry.get("animal", "dog") is registry.get("animal", "dog")
    with pytest.raises(RegistryError, match="is not a Factory"):
        registry.get("animal", "bad")
    with pytest.raises(RegistryError, match="is animal 'dog' but registered as animal 'wolf'"):
        registry.get("animal", "wolf")
    del sys.modules["zoo"]


def test_third_parties_enter_by_entry_points(tmp_path, monkeypatch):
    (tmp_path / "thirdparty.py").write_text(
        "from sextant.plugins import Factory\nF = Factory('animal', 'newt', dict, lambda c, d: c)\n"
    )
    info = tmp_path / "thirdparty-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: thirdparty\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text("[sextant.factories]\nanimal/newt = thirdparty:F\n")
    monkeypatch.syspath_prepend(str(tmp_path))
    registry = Registry()
    registry.load_entry_points()
    assert registry.get("animal", "newt").type == "newt"
    del sys.modules["thirdparty"]


def test_every_builtin_factory_loads():
    registry = Registry(BUILTIN_FACTORIES)
    for kind, type_ in BUILTIN_FACTORIES:
        assert (registry.get(kind, type_).kind, registry.get(kind, type_).type) == (kind, type_)


def test_write_atomic_replaces_and_leaves_nothing_behind(tmp_path):
    path = tmp_path / "f"
    write_atomic(path, b"one")
    write_atomic(path, "two", mode=0o644)
    assert path.read_bytes() == b"two"
    assert sys.platform == "win32" or stat.S_IMODE(path.stat().st_mode) == 0o644
    assert list(tmp_path.iterdir()) == [path]


def test_a_failed_write_keeps_the_old_content(tmp_path):
    path = tmp_path / "d"
    path.mkdir()
    with pytest.raises(OSError):
        write_atomic(path, b"x")
    assert list(tmp_path.iterdir()) == [path]


def test_a_lock_excludes_and_says_who_holds_it(tmp_path):
    path = tmp_path / "lock"
    with LockFile(path) as lock:
        assert lock.is_held
        with pytest.raises(LockHeldError, match=f"is locked by pid {os.getpid()}"):
            LockFile(path).acquire()
        program = f"""
            from pathlib import Path
            from sextant._shared.foundation.files.atomic import LockFile, LockHeldError
            try:
                LockFile(Path({str(path)!r})).acquire()
            except LockHeldError as exc:
                print(exc)
        """
        result = subprocess.run(
            [sys.executable, "-c", textwrap.dedent(program)], capture_output=True, text=True, check=True
        )
        assert f"is locked by pid {os.getpid()}" in result.stdout
    LockFile(path).acquire()


class Listen(msgspec.Struct):
    host: str = "127.0.0.1"
    port: int = 0


class Sample(msgspec.Struct):
    listen: Listen = msgspec.field(default_factory=Listen)
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    debug: bool = False


def test_layers_override_each_other_and_origins_are_known(tmp_path):
    file = tmp_path / "c.yaml"
    file.write_text("listen:\n  port: 1\n  host: h\nlabels: {a: b}\n")
    loaded = config.load(
        Sample,
        file=file,
        env_prefix="SEXTANT",
        environ={"SEXTANT_LISTEN_PORT": "2", "SEXTANT_DEBUG": "true", "OTHER": "x"},
        flags={"listen.port": 3, "listen.host": None},
    )
    assert loaded.value == Sample(Listen("h", 3), {"a": "b"}, True)
    assert loaded.origins == {
        "listen.host": f"file {file}",
        "listen.port": "flag --listen-port",
        "labels": f"file {file}",
        "debug": "environment SEXTANT_DEBUG",
    }
    assert config.load(Sample).origins["debug"] == "default"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("listen: {prot: 1}", r"unknown configuration key 'listen.prot' in file .* \(valid values: \['debug', "),
        ("listen: {port: x}", r"configuration key 'listen.port': .*`int`.* \(from file "),
        ("- 1", "expected a mapping at the top, got list"),
        ("a: 1\na: 2", "line 2"),
    ],
)
def test_wrong_files_are_told_with_path_and_origin(tmp_path, text, message):
    file = tmp_path / "c.yaml"
    file.write_text(text)
    with pytest.raises(config.ConfigError, match=message):
        config.load(Sample, file=file)


def test_missing_files_are_told(tmp_path):
    with pytest.raises(config.ConfigError, match="No such file"):
        config.load(Sample, file=tmp_path / "none")
