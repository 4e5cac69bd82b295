"""Install each Helm chart of a folder with stand-in images, and report what does not start.

Each chart gets a throwaway cluster in namespaces of its own. See docs/contributing/check-charts.md.
"""

import argparse
import os
import re
import shutil
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
from chartcheck.report import Chart, Result, Trial, progress
from chartcheck.sandbox import PROGRAMS, run_in_sandbox

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.terminal import escape_terminal

EXIT_CODES = {"error": 2, "failed": 1, "warning": 3, "ok": 0}
"""The exit code for each status, worst first."""
_VERSION = re.compile(r"-v?\d+\.\d+\.\d+.*$")


def parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="Exit codes: 0 all is well; 1 a chart failed; 2 a chart could not be checked; 3 only warnings.",
    )
    parser.add_argument("folder", type=Path, help="a folder of chart directories and .tgz archives, or one chart")
    parser.add_argument("-o", "--output", choices=("table", "json"), default="table")
    parser.add_argument(
        "--timeout", type=int, default=120, metavar="SECONDS", help="for each hook, and for pods to start (default 120)"
    )
    parser.add_argument("--up", default="", metavar="FLAGS", help="flags of 'sextant up', as in --up='--nodes 3'")
    return parser


def find_charts(folder: Path) -> list[Chart]:
    """Return the charts in ``folder``, or itself if it is one. ``NAME.values.yaml`` beside a chart holds its values."""
    charts = []
    for path in [folder] if _is_chart(folder) else sorted(filter(_is_chart, folder.glob("*"))):
        name = path.name if path.is_dir() else _VERSION.sub("", path.stem)
        release = re.sub(r"[^a-z0-9]+", "-", name.lower())[:53].strip("-") or "chart"
        values = path.with_name(f"{name}.values.yaml")
        charts.append(Chart(path.name, release, str(path.resolve()), str(values.resolve()) if values.exists() else ""))
    return charts


def _is_chart(path: Path) -> bool:
    return (path / "Chart.yaml").is_file() or (path.suffix == ".tgz" and path.is_file())


def find_busybox() -> str:
    """Return the path of a statically linked busybox, or "" if there is none."""
    for path in (os.environ.get("BUSYBOX"), "/bin/busybox", shutil.which("busybox")):
        if path and Path(path).is_file() and not re.search(rb"/ld-(linux|musl)", Path(path).read_bytes()[:4096]):
            return str(Path(path).resolve())
    return ""


def table(results: list[Result]) -> Iterator[str]:
    """Yield a row for each chart, and then a line for each problem and placeholder."""
    rows = [("CHART", "STATUS", "PODS", "EMPTY MOUNTS", "NO ENDPOINTS", "PLACEHOLDERS")]
    for result in results:
        kinds = [problem.kind for problem in result.problems]
        counts = (kinds.count("empty-mount"), kinds.count("no-endpoints"), len(result.placeholders))
        mounts, services, placeholders = map(str, counts)
        pods = f"{result.started_pods}/{result.pods}"
        rows.append((result.chart, result.status, pods, mounts, services, placeholders))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    yield from ("   ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows)
    for result in results:
        if result.problems or result.placeholders:
            yield from ("", f"{result.chart}:")
            yield from (f"  {problem}" for problem in result.problems)
            yield from (f"  placeholder: {name}" for name in result.placeholders)


def main() -> int:
    command_line = parser()
    options = command_line.parse_args()
    if not (charts := find_charts(options.folder.absolute())):
        command_line.error(f"{options.folder} has no directory with a Chart.yaml and no .tgz archive")
    if options.timeout <= 0:
        command_line.error("--timeout must be positive")
    if sys.platform != "linux" or os.geteuid() != 0:
        command_line.error("containers need root on Linux")
    busybox = find_busybox()
    missing = [name for name in ("helm", *PROGRAMS) if not shutil.which(name)] + ([] if busybox else ["busybox-static"])
    if missing:
        command_line.error(f"not installed, or not on PATH: {', '.join(missing)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results: list[Result] = []
    try:
        for number, chart in enumerate(charts, 1):
            progress(f"[{number}/{len(charts)}] {chart.name}")
            results.append(run_in_sandbox(Trial(chart, busybox, options.timeout, options.up)))
            for problem in results[-1].problems:
                progress(f"  {problem}")
            progress(f"  {results[-1].status}")
    except KeyboardInterrupt:
        progress(f"interrupted: {len(results)} of {len(charts)} charts were checked")
    if options.output == "json":
        print(msgspec.json.format(msgspec.json.encode({"charts": results})).decode())
    else:
        print(*(escape_terminal(line.replace("\n", " ")) for line in table(results)), sep="\n")
    if len(results) < len(charts):
        return exit_codes.INTERRUPTED
    return next(code for status, code in EXIT_CODES.items() if any(result.status == status for result in results))


if __name__ == "__main__":
    sys.exit(main())
