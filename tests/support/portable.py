"""The pytest option ``--portable``: the quick and the ``slow`` unit tests of what runs on Windows and macOS.

Every test of ``FOLDERS`` is portable unless a table here leaves it out. A reason is that its subject needs another
system, or that the test's own means do; a defect is none. An entry is a file's name without ``test_`` and ``.py``,
optionally with ``::`` and a part of a test's name. A file that is left out whole is not imported.
"""

import ctypes
import sys
from pathlib import Path

import pytest

import sextant
from tests.support.tiers import marked_tier

HAS_CHOSEN_TIERS = pytest.StashKey[bool]()
UNIT_TESTS = Path(__file__).parents[1] / "unit"
FOLDERS = (
    *("foundation", "wire", "etcd", "client", "cli", "simulation", "explore", "plan", "console"),
    *("kinds", "apimachinery", "apiserver", "controllers", "scheduler", "diagnosis", "testkit"),
)

NEEDS_LINUX = {
    "commands of a cluster with real nodes": """
        cli_backup_checks cli_backup_contents cli_cluster cli_image_prune cli_joining cli_keeping cli_neighbours
        cli_occupancy cli_real_containers cli_registered cli_restarting cli_rootless cli_starting cli_waiting
        cli_backup_losses cli_up_without cli_escaping::test_status_
    """,
    "the test loads every command, those for Linux too": """
        cli_conventions cli_command::every_option_says
    """,
    "the fork server": """
        cli_fork_server_choices
    """,
    "`dev` and `compose`": """
        cli_compose_command cli_compose_inputs cli_compose_volume_removal cli_dev_review cli_docker_link
        cli_why_not_up diagnosis_of_compose_projects cli_escaping::test_dev_
        diagnosis_of_compose_evidence diagnosis_of_compose_lookalikes diagnosis_of_past_errors
        cli_compose_on_engine cli_docker_clients diagnosis_of_flows
        cli_compose_conventions cli_compose_engine_failures cli_compose_leftovers
        controllers_volume_moves
        diagnosis_of_any_objects diagnosis_of_second_parties diagnosis_timeline
    """,
    "tables that `dev` and the collector share with portable code": """
        secrets log_lines diagnosis_of_traces
    """,
    "Linux's asynchronous writes and cgroups": """
        foundation_aio foundation_cgroup_root
    """,
    "the node's and the runtime's code": """
        foundation_trees foundation_registry_files_config::every_builtin_factory wire_exec_endings
        client_exec_plugin::only_a_kubeconfig_that_the_user_chose
    """,
    "the test uses /proc or setsid(1)": """
        foundation_exposition::tells_what_it_uses foundation_programs::a_cancelled_program
        foundation_programs::holds_the_pipes
        wire_dialer::leaves_no_socket_open
        store_filelog::no_descriptor_is_left store_filelog::the_mark_is_opened_once wire_pages::process_cpu_seconds
        store_metrics::dashboards_of_etcd
    """,
    "`test --local`, which uses namespaces": """
        local_containers local_policy
    """,
    "the sandbox of policy programs, which uses namespaces": """
        plan_policy_programs::gets_its_loader
    """,
    "`store`, `run` and `components`": """
        cli_store cli_store_history cli_store_migration cli_etcdflags cli_run_console console_standby
        cli_command::HOST:PORT cli_command::a_store_without_tls cli_command::components_are_all
        store_adopting
        store_maintenance::a_restore_that_is_killed
    """,
    "the test intercepts Linux's system calls, as FaultyDisk does": """
        store_appending::a_disk_that_was_full_for_a store_appending::a_file_may_begin_on_a_full
        store_appending::space_is_reserved_for_large_frames_and store_appending::a_write_in_flight_fails_with_all
        store_etcd_bugs::14370_nothing_is_acknowledged_before_it_is
        store_etcd_bugs::a_crash_moves_the_revision_neither_back store_filelog::a_full_disk_has_room_for_small
        store_filelog::what_a_failed_sync_dropped_is_written store_filelog::what_a_failed_sync_dropped_of_relaxed
        store_filelog::a_failed_sync_of_relaxed_writes_is store_maintenance::relaxed_durability_is_an_option
        store_room::writes_are_taken_again
    """,
    "Linux's table of mounts": """
        store_maintenance::file_systems store_maintenance::writes_pages_by_itself
    """,
}
NEEDS_UNIX = {
    "the test's program is a shell script or a Unix tool": """
        foundation_programs::a_group_is_killed
    """,
    "Unix sockets": """
        wire_parity::unix wire_server::unix_listener wire_server::stale_unix_socket wire_grpc::unix_sockets
        wire_grpc::test_waiting_for_a_server wire_grpc::find_the_server_that_lives wire_virtual_time::ends_a_call
        store_gateway::a_stop_ends_open_watches_in_order
    """,
    "a cluster's own console gives out links on a Unix socket": """
        console_sessions::a_link_works_once console_sessions::data_needs_cookie
    """,
    "the test forks, or limits its files' size": """
        store_durability::a_file_that_cannot_grow
        store_takeover::a_crash_at_any_moment
    """,
    "/dev/fd, and a disk's blocks for root": """
        cli_write::a_pipe_is_a_file store_room::kept_for_root
    """,
    "`store history` beside a running store: Windows has neither the command nor an atomic rename of open files": """
        store_reading::a_running_store_is_seen
    """,
}
NEEDS_REAL_WINDOWS = {
    "Wine makes no symbolic links": """
        client_kubeconfig::symbolic_link
        plan_gitops_sources::link] plan_gitops_sources::from_outside[contents1
        plan_gitops_sources::from_outside[contents2
        wire_egress::files_are_denied_outside
    """,
    "Wine's root has no Git": """
        plan_gitops_sources::a_commit_is_exported plan_gitops_sources::git_fetches
        plan_gitops_sources::may_look_like_a_range
    """,
}


def entries(table: dict[str, str]) -> set[str]:
    return {entry for text in table.values() for entry in text.split()}


LEFT_OUT = entries(NEEDS_LINUX)
if sys.platform == "win32":
    LEFT_OUT |= entries(NEEDS_UNIX)
    if hasattr(ctypes.windll.ntdll, "wine_get_version"):
        LEFT_OUT |= entries(NEEDS_REAL_WINDOWS)


def short_name(file: Path) -> str:
    return file.stem.removeprefix("test_")


def is_left_out(item: pytest.Item) -> bool:
    if marked_tier(item) == "ci" and not item.config.stash[HAS_CHOSEN_TIERS]:
        return True
    file = short_name(item.path)
    own_entries = (entry.partition("::") for entry in LEFT_OUT if entry.startswith(file))
    return any(name == file and part in item.name for name, _, part in own_entries)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--portable", action="store_true", help="run the unit tests of what runs on Windows and macOS")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("portable"):
        config.stash[HAS_CHOSEN_TIERS] = bool(config.option.tier)
        config.option.tier = config.option.tier or ["quick", "ci"]
        if config.args_source is not pytest.Config.ArgsSource.ARGS:
            config.args = [str(UNIT_TESTS / folder) for folder in FOLDERS]


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    return True if config.getoption("portable") and short_name(collection_path) in LEFT_OUT else None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("portable"):
        left_out = set(filter(is_left_out, items))
        config.hook.pytest_deselected(items=list(left_out))
        items[:] = [item for item in items if item not in left_out]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if config.getoption("portable"):
        terminalreporter.line(f"sextant {sextant.__version__} was imported from {Path(sextant.__file__).parent}")
