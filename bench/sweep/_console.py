"""Signs in to the console, and reads the paths below ``/data`` that its arguments name. ``PATH@FILE`` posts a file."""

import json
import subprocess
import sys
import urllib.request
from pathlib import Path


def main() -> None:
    link = subprocess.check_output(["sextant", "console", "--print-url"], text=True).strip()
    origin, _, fragment = link.partition("/#")
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    with browser.open(f"{origin}/data/session", fragment.rpartition("=")[2].encode()) as reply:
        browser.addheaders = [("x-sextant-token", json.load(reply)["token"])]
    for argument in sys.argv[1:]:
        path, _, file = argument.partition("@")
        with browser.open(f"{origin}/data/{path}", Path(file).read_bytes() if file else None) as reply:
            reply.read()


if __name__ == "__main__":
    main()
