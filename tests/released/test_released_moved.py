"""The import hook behind old module paths and names."""

import sys
from importlib import import_module, resources
from unittest import mock

import pytest

from sextant import moved


def test_an_old_module_is_the_new_one():
    assert import_module("sextant.scrape.labels") is import_module("sextant.prometheus.model.labels")
    assert import_module("sextant.pipelines.taskrun.pod") is import_module("sextant.addons.pipelines.taskrun.pod")


def test_an_old_package_yields_submodules_that_moved_elsewhere():
    from sextant.scrape import config, labels

    assert config is import_module("sextant.prometheus.scrape.config")
    assert labels is import_module("sextant.prometheus.model.labels")


def test_a_module_that_never_existed_is_not_found():
    with pytest.raises(ModuleNotFoundError, match=r"sextant\.scrape\.nothing"):
        import_module("sextant.scrape.nothing")


def test_old_names_members_and_keywords_work(tmp_path, monkeypatch):
    (tmp_path / "sample.py").write_text(
        "from dataclasses import dataclass\n@dataclass\nclass New:\n  max_size: int\n"
        "  def grow(self, by): return self.max_size + by"
    )
    rows = {"Old": "New", "New(most)": "max_size", "New.most": "max_size", "New.more": "grow", "Path": "pathlib:Path"}
    monkeypatch.setattr(moved, "RENAMED", {f"sextant.sample:{old}": new for old, new in rows.items()})
    monkeypatch.setattr(sys, "meta_path", [moved.MovedModules(), *sys.meta_path])
    monkeypatch.setattr("sextant.__path__", [str(tmp_path)])
    sample = import_module("sextant.sample")
    del sys.modules["sextant.sample"], sys.modules["sextant"].sample

    value = sample.Old(most=2)
    value.most += 1
    assert (type(value), value.max_size, value.more(4), sample.Path) == (sample.New, 3, 7, type(tmp_path).__base__)
    assert not hasattr(sample, "Other")
    with mock.patch.object(value, "more", abs):
        assert value.grow is abs
    assert value.more(4) == 7


def test_an_old_subpackage_keeps_its_old_submodules():
    import_module("sextant.prometheus.discovery")
    from sextant.scrape import discovery

    assert discovery.elsewhere is import_module("sextant.prometheus.discovery.unsupported")


def test_a_star_import_has_the_old_names():
    names = {}
    exec("from sextant.wire.http.h2.frames import *", names)
    assert names["MOST_WINDOW"] == names["MAX_WINDOW"]


def test_patching_an_old_name_patches_the_new_one():
    from sextant.wire.http.h2 import frames

    with mock.patch("sextant.wire.http.h2.frames.MOST_WINDOW", 1):
        assert frames.MAX_WINDOW == 1
    assert frames.MAX_WINDOW == frames.MOST_WINDOW == 2**31 - 1


def test_an_old_package_has_its_data_files():
    assert resources.files("sextant.pipelines").joinpath("catalogue.yaml").is_file()
