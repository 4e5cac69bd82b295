"""`make test-long` selects the long tests of what has changed."""

import re

from tests.support.long_tests import (
    GROUPS,
    PACKAGE,
    PEERS,
    ROOT,
    WORDS,
    affected,
    has_word,
    long_files,
    peers_of,
    words_of,
)

COMPOSE = "tests/e2e/test_e2e_compose_data.py"
STORE = "tests/integration/test_store_crash.py"
HA = "tests/e2e/test_e2e_ha_faults.py"


def test_a_file_is_selected_by_a_package_by_an_import_or_by_its_own_change():
    files = [COMPOSE, STORE, HA]
    assert affected(files, ["src/sextant/_tools/project/workloads/new.py"]) == [COMPOSE]
    assert affected(files, ["src/sextant/_systems/etcd/new.py"]) == [STORE]
    assert affected(files, ["tests/support/ha_cluster.py"]) == [HA]
    assert affected(files, [STORE, "CHANGELOG.md"]) == [STORE]


def test_a_change_of_some_package_selects_each_long_scenario():
    packages = [*WORDS, *(f"{group}/{entry.name}" for group in GROUPS for entry in (ROOT / PACKAGE / group).iterdir())]
    words = words_of("Makefile").union(*(words_of(f"{PACKAGE}{package}/new.py") for package in packages))
    scenarios = [path for path in long_files() if path.startswith(("tests/e2e/", "tests/conformance/"))]
    assert [path for path in scenarios if not any(has_word(path, word) for word in words)] == [], "add to WORDS"


def test_the_tables_name_packages_tests_and_peers_that_exist():
    assert [package for package in WORDS if not (ROOT / PACKAGE / package).is_dir()] == []
    named = [group for groups in PEERS.values() for group in groups]
    assert peers_of(long_files()) == named
    groups = re.findall(
        r"(?m)^ +([\w-]+)\)", (ROOT / "scripts/install/install_peers.sh").read_text()
    )  # "    kafka) ..."
    assert set(named) <= set(groups)
