"""Before an edit of declared data is synced, the container's version is copied out."""

from sextant._tools.project.copy_back.declarations import FILE_NAME, may_be_declared_data


def test_an_edited_file_counts_as_data_if_declared_or_in_doubt(tmp_path):
    assert not may_be_declared_data(tmp_path / "state/todos.json")
    (tmp_path / FILE_NAME).write_text("data: [state]")
    assert may_be_declared_data(tmp_path / "state/todos.json")
    assert not may_be_declared_data(tmp_path / "app.py")
    (tmp_path / FILE_NAME).write_text("data: [")
    assert may_be_declared_data(tmp_path / "app.py")
