"""``python -m sextant.testing.promqltest FILE...`` runs PromQL test scripts."""

from sextant._tools.testkit.promqltest.command import main

if __name__ == "__main__":
    main()
