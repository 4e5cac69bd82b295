"""The sign-in link stays off the browser's command line."""

import os
import queue
import tempfile
import webbrowser

from sextant._shared.foundation.platform.files import is_private
from sextant._tools.cli.commands.console import _show


def test_the_browser_gets_a_private_page_and_expired_ones_are_deleted(tmp_path, monkeypatch):
    opened = queue.Queue()
    monkeypatch.setattr(webbrowser, "open", opened.put)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("BROWSER", "any")
    expired = tmp_path / "sextant-sign-in-old.html"
    expired.touch()
    os.utime(expired, (0, 0))

    _show("http://127.0.0.1:7470/#code=secret", print_url=False)

    (page,) = tmp_path.glob("*.html")
    assert opened.get(timeout=30) == page.as_uri()
    assert is_private(page)
    assert 'content="0;url=http://127.0.0.1:7470/#code=secret"' in page.read_text()
