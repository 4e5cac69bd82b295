import pytest


@pytest.fixture(autouse=True)
def _on_each_engine(each_engine):
    """Every test of this folder runs on decoded messages and on encoded ones."""
